"""Uses obstore with the credentials of a role: main.py TOKEN OTHER_TOKEN ENDPOINT ENDPOINT ENDPOINT.

Halfway, it prints a line and waits for one, so that the caller can kill the first endpoint's node.
"""

import os
import sys
from pathlib import Path

import obstore
from obstore.store import S3Store

token, other_token, first, second, third = sys.argv[1:]
CONTENTS = {f"ci/{i}": os.urandom(1000 * i) for i in range(40)}


def connect(jwt, sts):
    file = Path(f"token-{hash(jwt)}").absolute()
    file.write_text(jwt + "\n")
    os.environ.update(AWS_WEB_IDENTITY_TOKEN_FILE=str(file), AWS_ENDPOINT_URL_STS=sts, AWS_ENDPOINT_URL=second,
                      AWS_ROLE_ARN="arn:aws:iam::000000000000:role/job")
    return S3Store("artifacts")


def expect_refusal(store, path):
    try:
        store.put(path, b"")
    except obstore.exceptions.BaseError as error:
        assert "AccessDenied" in str(error), error
    else:
        raise AssertionError(f"{path} was written")


store = connect(token, first)
for i, (path, content) in enumerate(CONTENTS.items()):
    if i == len(CONTENTS) // 2:
        print("halfway", flush=True)
        input()
    store.put(path, content)
store = connect(token, third)
for path, content in CONTENTS.items():
    assert bytes(store.get(path).bytes()) == content, path
expect_refusal(store, "outside")
expect_refusal(connect(other_token, third), "ci/other")
print(obstore.__version__, len(CONTENTS))
