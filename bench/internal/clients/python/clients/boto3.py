"""boto3: clients that compete for a lock, an object that they create with a condition and delete with another."""

import itertools
import os
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from . import BUCKET, race

CLIENTS = 20
LOCK, LOG = "lock", "log"

config = Config(max_pool_connections=CLIENTS, retries={"total_max_attempts": 2})  # then another node is asked
nodes = [boto3.client("s3", endpoint_url=url, config=config) for url in os.environ["ENDPOINTS"].split()]


def ask(operation, key, **arguments):
    """Asks one node after the other until a response tells the outcome. Returns the status and the response."""
    while True:
        try:
            response = getattr(random.choice(nodes), operation)(Bucket=BUCKET, Key=key, **arguments)
            return response["ResponseMetadata"]["HTTPStatusCode"], response
        except ClientError as error:
            status = error.response["ResponseMetadata"]["HTTPStatusCode"]
            if status < 500:
                return status, None
        except BotoCoreError:
            pass  # no response


def read(key):
    """The content of an object and its ETag, both empty if there is none."""
    status, response = ask("get_object", key)
    if status == 404:
        return "", ""
    return response["Body"].read().decode(), response["ETag"]


def acquire(client, attempt):
    """Tries to create the lock. Returns its token and its ETag if the client holds it.

    An earlier attempt without a response may have succeeded. So the lock itself tells who holds it.
    """
    status, _ = ask("put_object", LOCK, Body=f"{client}.{attempt}", IfNoneMatch="*")
    assert status in (200, 409, 412), status
    token, etag = read(LOCK)
    if token.split(".")[0] == str(client):
        return token, etag
    assert status != 200, f"{client} has created the lock, but {token or 'nobody'} holds it"


def release(token, etag):
    while ask("delete_object", LOCK, IfMatch=etag)[0] == 409:
        pass  # nothing was deleted
    assert read(LOCK)[0] != token, "the lock is there after its deletion"


def compete():
    """Clients write their names into the log, each under the lock. Nothing else protects it."""
    held, holders, over = threading.Lock(), [], threading.Event()

    def work(client):
        try:
            for attempt in itertools.count():
                if over.is_set():
                    return
                if lock := acquire(client, attempt):
                    assert held.acquire(blocking=False), "two clients hold the lock"
                    holders.append(str(client))
                    log, _ = read(LOG)
                    assert ask("put_object", LOG, Body=f"{log}{client}\n")[0] == 200
                    assert read(LOCK) == lock, "the lock changed while it was held"
                    held.release()
                    release(*lock)
                time.sleep(random.random())
        finally:
            over.set()  # an error ends all

    end = time.monotonic() + race.SECONDS
    with ThreadPoolExecutor(CLIENTS) as pool:
        clients = [pool.submit(work, client) for client in range(CLIENTS)]
        while not over.wait(1) and (time.monotonic() < end or len(set(holders)) < CLIENTS):
            pass
        over.set()
    for client in clients:
        client.result()
    assert read(LOG)[0].split() == holders, "the log has other lines than the clients wrote"
    race.clean()
    return [CLIENTS]
