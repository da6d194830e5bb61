"""Generates a client from a node's OpenAPI document, and manages a three-node cluster with it.

Writes the client to the current directory. Prints the generator's version, the number of operations in the
document, and the number that succeeded. The only hand-written requests are the download of the document and the
use of presigned URLs.
"""

import importlib
import importlib.metadata
import json
import os
import pathlib
import subprocess
import sys

import httpx
import openapi_spec_validator

URL, TOKEN = os.environ["GRANARY_ADMIN_URL"], os.environ["GRANARY_ADMIN_TOKEN"]


def generate_client():
    """Validates the document, generates the package granary_admin, and returns the operations by ID."""
    document = httpx.get(URL + "/v1/openapi.json", headers={"Authorization": "Bearer " + TOKEN}).json()
    openapi_spec_validator.validate(document)
    with open("openapi.json", "w") as file:
        json.dump(document, file)
    with open("config.json", "w") as file:
        json.dump({"post_hooks": [], "content_type_overrides": {"application/x-ndjson": "application/octet-stream"}},
                  file)
    subprocess.run(["openapi-python-client", "generate", "--path", "openapi.json", "--config", "config.json", "--meta",
                    "none", "--output-path", "granary_admin", "--fail-on-warning"], check=True, stdout=sys.stderr)
    sys.path.insert(0, os.getcwd())
    return {op["operationId"]: op | {"method": method, "path": path}
            for path, methods in document["paths"].items() for method, op in methods.items()}


operations = generate_client()
succeeded = set()

from granary_admin import AuthenticatedClient, models  # noqa: E402


def find_module(operation):
    """Returns the generated module of an operation. Its name is the ID in lower case, with underscores."""
    path, = (p for p in pathlib.Path("granary_admin/api").glob("*/*.py")
             if p.stem.replace("_", "") == operation.lower())
    return importlib.import_module(".".join(path.with_suffix("").parts))


def send(operation, *arguments, token=TOKEN, **keywords):
    """Calls the generated function of an operation, and returns its decoded result or error."""
    with AuthenticatedClient(URL, token, verify_ssl=False) as client:  # plain HTTP: skip loading certificates
        response = find_module(operation).sync_detailed(*arguments, client=client, **keywords)
    if response.status_code == 200:
        succeeded.add(operation)
    return response.parsed


def call(operation, *arguments, **keywords):
    result = send(operation, *arguments, **keywords)
    assert not isinstance(result, models.Error), f"{operation}: {result}"
    return result


def expect_error(code, operation, *arguments, **keywords):
    result = send(operation, *arguments, **keywords)
    assert isinstance(result, models.Error) and result.code == code, f"{operation}: {result}, want {code}"


def check_buckets():
    key = call("CreateKey", body=models.CreateKeyRequest(name="app"))
    guest = call("CreateKey", body=models.CreateKeyRequest(name="a guest/ü", valid_seconds=3600))
    assert abs((guest.expires - guest.created).total_seconds() - 3600) < 60
    assert call("GetKeySecret", "a guest/ü").secret == guest.secret
    assert call("CreateBucket", body=models.CreateBucketRequest(name="photos", owner="app")).owner == key.id
    expect_error("bucket_exists", "CreateBucket", body=models.CreateBucketRequest(name="photos", owner="app"))

    def s3(method, op, signer, **keywords):
        signed = call("PresignURL", "photos", op=op, object_="a b+ü", key=signer.id)
        return httpx.request(method, signed.url, **keywords)

    assert s3("PUT", "put", key, content=b"x" * 100_000).status_code == 200
    assert s3("GET", "get", guest).status_code == 403
    call("GrantPermissions", "photos", body=models.GrantInput(key=guest.id, read=True))
    assert s3("GET", "get", guest).content == b"x" * 100_000
    assert call("ExplainAccess", "photos",
                body=models.AccessQuery(action="s3:GetObject", object_="a", key=guest.id)).allowed
    call("RevokePermissions", "photos", body=models.GrantInput(key=guest.id, read=True))
    assert s3("GET", "get", guest).status_code == 403

    call("SetQuota", "photos", body=models.SetQuotaRequest(quota_bytes=5 * 10**12))
    call("SetConsistency", "photos", body=models.SetConsistencyRequest(level="read-after-write"))
    call("SetWebsite", "photos", body=models.WebsiteInput(index="index.html"))
    call("SetCORS", "photos", body=models.CORSInput(
        cors_rules=[models.CorsRuleInput(allowed_origins=["*"], allowed_methods=["GET"])]))
    call("SetPolicy", "photos", body=models.SetPolicyRequest.from_dict({"policy": {
        "Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
                                                "Resource": "arn:aws:s3:::photos/public/*"}]}}))
    call("SetNotification", "photos", body=models.SetNotificationRequest(url="http://127.0.0.1:9/", prefix="none/"))
    b = call("GetBucket", "photos")
    assert (b.quota_bytes, b.website.index, b.public) == (5 * 10**12, "index.html", True)
    assert b.consistency == "read-after-write"
    assert b.cors_rules[0].allowed_origins == ["*"]
    assert [b.name for b in call("SearchBuckets", text="hot").buckets] == ["photos"]
    assert call("SearchBuckets", text="cold").buckets == []
    call("StartVerification", body=models.VerifyRequest(bucket="photos"))
    expect_error("no_trash", "ListTrash", "photos")
    assert not call("ExportItems", bucket="photos").items
    assert len(call("ExportVersions", bucket="photos").versions) == 1
    read_everything({"name": "photos", "id": key.id, "node": "node2"},
                    lambda path: not path.startswith("/v1/my/") and not path.endswith("/trash"))

    expect_error("bucket_not_empty", "DeleteBucket", "photos")
    assert s3("DELETE", "delete", key).status_code == 204
    call("DeleteBucket", "photos")
    expect_error("no_such_bucket", "GetBucket", "photos")
    assert call("RotateKey", key.id, body=models.RotateKeyRequest()).secret != key.secret
    call("DeleteKey", guest.id)
    assert [k.name for k in call("ListKeys")] == ["app"]


def check_places():
    call("CreateIdentity", body=models.CreateIdentityRequest(id="user/anna"))
    call("CreatePlace", body=models.PlaceInput(owner="user/anna", bucket="anna"))
    invitation = call("InviteUser", "user/anna", body=models.InviteUserRequest()).url.partition("token=")[2]
    anna = call("AcceptInvitation",
                body=models.AcceptInvitationRequest(token=invitation, password="three green bicycles")).secret

    for method, op, content in ("PUT", "put", b"draft"), ("DELETE", "delete", None):
        signed = call("PresignMyURL", "anna", op=op, object_="notes", token=anna)
        httpx.request(method, signed.url, content=content).raise_for_status()
    assert len(call("ListTrash", "anna").files) == 1
    read_everything({"name": "anna"}, lambda path: path.startswith("/v1/my/"), token=anna)


def read_everything(names, is_selected, token=TOKEN):
    """Calls every GET operation with a selected path that returns JSON or text and has not been called yet."""
    for name, op in operations.items():
        media_types = set(op["responses"]["200"]["content"])
        is_readable = op["method"] == "get" and media_types <= {"application/json", "text/plain"}
        if is_readable and is_selected(op["path"]) and name not in succeeded:
            call(name, *(names[p["name"]] for p in op.get("parameters", []) if p["in"] == "path"), token=token)


def check_layout():
    status = call("GetStatus", brief=True)
    assert status.ready and sorted(n.name for n in status.nodes) == ["node1", "node2", "node3"]
    live = call("GetLayout")
    staged = call("StageRole", body=models.AssignRoleRequest(node="node3", tags=["ssd"]))
    assert [change.name for change in staged.staged] == ["node3"]
    assert call("PlanLayout", bandwidth=10**8).version == live.version + 1
    expect_error("layout_changed", "ApplyLayout", body=models.ApplyRequest(version=live.version + 2))
    assert call("ApplyLayout", body=models.ApplyRequest(version=live.version + 1, yes=True)).version == live.version + 1
    added = models.HypotheticalNodeInput(name="node4", zone="zone4", capacity_bytes=live.roles[0].capacity_bytes)
    assert call("SimulateLayout", body=models.SimulateRequest(add=[added])).usable > live.usable_bytes
    assert call("InviteNode").token.startswith("granary-join-")


def check_jobs_and_tokens():
    job = call("ListJobs")[0].name
    assert call("PauseJob", job).paused and not call("ResumeJob", job).paused
    reader = call("CreateToken", body=models.CreateTokenRequest(name="reader", scope="read")).secret
    assert call("GetSession", token=reader).scope == "read"
    expect_error("forbidden", "InviteNode", token=reader)
    call("DeleteToken", "reader")
    expect_error("unauthorized", "ListBuckets", token=reader)


check_buckets()
check_places()
check_layout()
check_jobs_and_tokens()
print(importlib.metadata.version("openapi-python-client"), len(operations), len(succeeded))
