"""obstore, the Python binding of Rust's object_store."""

import asyncio

from obstore.store import S3Store

from . import BUCKET, files, write

store = S3Store(BUCKET, client_options={"allow_http": True})
AT_ONCE = 16


def paths(prefix):
    return [entry["path"] for page in store.list(prefix) for entry in page]


def each(function, items):
    """Awaits a function of every item, some at a time."""
    async def all():
        turn = asyncio.Semaphore(AT_ONCE)

        async def one(item):
            async with turn:
                await function(item)
        await asyncio.gather(*map(one, items))
    asyncio.run(all())


def put(folder, prefix):
    each(lambda file: store.put_async(f"{prefix}/{file[0]}", file[1]), files(folder).items())


def list(prefix):
    return [path.removeprefix(prefix + "/") for path in paths(prefix)]


def get(prefix, folder):
    async def one(path):
        answer = await store.get_async(path)
        write(folder, path.removeprefix(prefix + "/"), await answer.bytes_async())
    each(one, paths(prefix))


def move(source, target):
    each(lambda path: store.rename_async(path, path.replace(source, target, 1)), paths(source))


def copy(source, target):
    each(lambda path: store.copy_async(path, path.replace(source, target, 1)), paths(source))


def delete(prefix):
    store.delete(paths(prefix))
