#!/usr/bin/env python3
"""Usage: extract.py DATA_DIR FOLDER

Writes the current objects of a stopped granary node as FOLDER/BUCKET/KEY. FOLDER must be new or empty.
Skips, with a message, objects that are damaged, erasure-coded or use SSE-C, and keys that cannot be file paths.
Exit status: 0 if all is well, 3 if something was skipped or damaged, 1 if the node could not be read.

This program illustrates disk-format.md. It keeps the metadata in memory, and its checksums are slow.
"""

import hashlib
import io
import struct
import subprocess
import sys
from pathlib import Path

BUCKET, OBJECT, CONTENT = 11, 1, 3
KINDS = {BUCKET: 0x50, OBJECT: 0x30, CONTENT: 0x32}
PAGE = 4096
ERRORS = (OSError, ValueError, LookupError, struct.error)
status = 0


def warn(message):
    global status
    status = 3
    print(message, file=sys.stderr)


def require(condition, message):
    if not condition:
        raise ValueError(message)


def be(data):
    return int.from_bytes(data, "big")


# Checksums and encodings

CRC_TABLE = list(range(256))
for _ in range(8):
    CRC_TABLE = [(n >> 1) ^ (0x82F63B78 if n & 1 else 0) for n in CRC_TABLE]


def crc(data):
    n = 0xFFFFFFFF
    for byte in data:
        n = CRC_TABLE[(n ^ byte) & 0xFF] ^ (n >> 8)
    return n ^ 0xFFFFFFFF


def fnv(data):
    n = 0xCBF29CE484222325
    for byte in data:
        n = (n ^ byte) * 0x100000001B3 % 2**64
    return n


IV = struct.pack("<8I", 0x6A09E667, 0xBB67AE85, 0x3C6EF372, 0xA54FF53A, 0x510E527F, 0x9B05688C, 0x1F83D9AB, 0x5BE0CD19)
CHUNK_START, CHUNK_END, PARENT, ROOT = 1, 2, 4, 8


def blake3_compress(inputs):
    """Compresses many blocks at once. For speed, each integer holds one word of every block, 64 bits apart."""
    data = b"".join(struct.pack("<32s16sQII64s", state, IV, counter, len(block), flags, block)
                    for state, block, counter, flags in inputs)
    n, flat = len(inputs), struct.unpack(f"<{len(data) // 4}I", data)
    wide = [int.from_bytes(struct.pack(f"<{n}Q", *flat[i::32]), "little") for i in range(32)]
    v, m, mask = wide[:16], wide[16:], be(struct.pack(">Q", 0xFFFFFFFF) * n)
    for _ in range(7):
        words = iter(m)
        for a, b, c, d in ((0, 4, 8, 12), (1, 5, 9, 13), (2, 6, 10, 14), (3, 7, 11, 15),
                           (0, 5, 10, 15), (1, 6, 11, 12), (2, 7, 8, 13), (3, 4, 9, 14)):
            for r, s in ((16, 12), (8, 7)):
                v[a] = (v[a] + v[b] + next(words)) & mask
                x = v[d] ^ v[a]
                v[d] = (x >> r | x << (32 - r)) & mask
                v[c] = (v[c] + v[d]) & mask
                x = v[b] ^ v[c]
                v[b] = (x >> s | x << (32 - s)) & mask
        m = [m[i] for i in (2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8)]
    columns = [struct.unpack(f"<{n}Q", (v[i] ^ v[i + 8]).to_bytes(8 * n, "little")) for i in range(8)]
    return [struct.pack("<8I", *words) for words in zip(*columns)]


def blake3(data):
    chunks = [data[at:at + 1024] for at in range(0, len(data) or 1, 1024)]
    nodes = [IV] * len(chunks)
    end = CHUNK_END | (ROOT if len(chunks) == 1 else 0)
    for at in range(0, len(chunks[0]) or 1, 64):
        start = CHUNK_START if at == 0 else 0
        inputs = [(nodes[i], chunk[at:at + 64], i, start | (end if at + 64 >= len(chunk) else 0))
                  for i, chunk in enumerate(chunks) if start or at < len(chunk)]
        nodes[:len(inputs)] = blake3_compress(inputs)
    while len(nodes) > 1:
        flags = PARENT | (ROOT if len(nodes) == 2 else 0)
        inputs = [(IV, left + right, 0, flags) for left, right in zip(nodes[::2], nodes[1::2])]
        nodes[:2 * len(inputs)] = blake3_compress(inputs)
    return nodes[0]


def decompress(frame):
    try:
        from compression import zstd  # Python 3.14 and later
    except ImportError:
        result = subprocess.run(["zstd", "-dc"], input=frame, capture_output=True)
        require(result.returncode == 0, "damaged compressed block")
        return result.stdout
    try:
        return zstd.decompress(frame)
    except zstd.ZstdError as error:
        raise ValueError("damaged compressed block") from error


def uvarint(stream):
    byte = stream.read(1)[0]
    return byte if byte < 0x80 else (byte & 0x7F) | uvarint(stream) << 7


def cbor(stream):
    kind, n = divmod(stream.read(1)[0], 32)
    if n >= 24:
        n = be(stream.read(1 << (n - 24)))
    if kind in (0, 1):
        return -1 - n if kind else n
    if kind in (2, 3):  # Text remains bytes.
        return stream.read(n)
    if kind == 4:
        return [cbor(stream) for _ in range(n)]
    if kind == 5:
        pairs = [(cbor(stream), cbor(stream)) for _ in range(n)]
        return {key: value for key, value in pairs if value is not None}
    require(kind == 7 and n in (20, 21, 22), "unknown CBOR item")
    return {20: False, 21: True, 22: None}[n]


# The metadata store

def read_bbolt(db):
    """Returns the nested trees by name, each as an iterator over keys and values."""
    metas = []
    for at in [0] + [2**n for n in range(9, 17) if 2**n + 80 <= len(db)]:
        magic, version, size, root, transaction, checksum = struct.unpack_from("<III4xQ24xQQ", db, at + 16)
        if (magic, version, checksum) == (0xED0CDAED, 2, fnv(db[at + 16:at + 72])) and at in (0, size):
            metas.append((transaction, size, root))
    require(metas, "metadata.db has no valid meta page")
    _, page_size, root = max(metas)

    def walk(data, page):
        kind, count = struct.unpack_from("<HH", data, page + 8)
        require(kind in (1, 2), "metadata.db has a damaged page")
        for element in range(page + 16, page + 16 + 16 * count, 16):
            if kind == 1:
                yield from walk(db, struct.unpack_from("<8xQ", data, element)[0] * page_size)
            else:
                position, key_length, length = struct.unpack_from("<4xIII", data, element)
                at = element + position + key_length
                yield data[at - key_length:at], data[at:at + length]

    trees = {}
    for name, value in walk(db, root * page_size):
        page = int.from_bytes(value[:8], "little")
        trees[name] = walk(db, page * page_size) if page else walk(value, 16)
    return trees


def read_segment(directory, log_id, segment):
    """Returns the payloads of a segment's frames, and the segment's length."""
    path = directory / f"metadata.db-log{segment % 2}"
    log = path.read_bytes() if path.exists() else b""

    def frame(at):
        if at + 12 > len(log):
            return None
        length, payload_crc, header_crc = struct.unpack_from("<III", log, at)
        if not 0 < length <= len(log) - at - 12:
            return None
        if header_crc != crc(struct.pack("<QQQII", log_id, segment, at, length, payload_crc)):
            return None
        payload = log[at + 12:at + 12 + length]
        return payload if crc(payload) == payload_crc else None

    payloads, end = [], 0
    while payload := frame(end):
        payloads.append(payload)
        end += 12 + (len(payload) + 3) // 4 * 4
    if any(frame(at) for at in range(end, len(log.rstrip(b"\0")), 4)):
        warn(f"{path.name} is damaged at offset {end}: recent writes are missing")
    return payloads, end


def read_records(directory):
    """Returns the stored values by key, with the log applied."""
    trees = read_bbolt((directory / "metadata.db").read_bytes())
    records = {}
    for key, value in trees[b"records"]:
        if be(value[:4]) == crc(key):
            records[key] = value[4:]
        else:
            warn(f"skipped record {key!r}: damaged key")
    log_id, applied = struct.unpack(">QQ", dict(trees.get(b"log", ())).get(b"log", bytes(16)))
    if log_id == 0:
        return records
    first, length = read_segment(directory, log_id, applied + 1)
    second, _ = read_segment(directory, log_id, applied + 2)
    if second and int.from_bytes(second[0][:8], "little") != length:
        warn(f"log segment {applied + 1} is incomplete: recent writes are missing")
    for payload in first[1:] + second[1:]:
        stream = io.BytesIO(payload)
        while stream.tell() < len(payload):
            key = stream.read(uvarint(stream))
            if n := uvarint(stream):
                records[key] = stream.read(n - 1)
            else:
                records.pop(key, None)
    return records


def resolve(directory, key, stored):
    if stored[0] == 0:
        return stored[1:]
    mark, file_id, offset, length, checksum = struct.unpack(">BQIII", stored)
    require(mark == 0xFF and checksum == crc(stored[:17]), "damaged reference")
    header = struct.pack(">HI", len(key), length) + key
    with open(directory / "metadata.db-values" / f"{file_id:016x}", "rb") as file:
        file.seek(offset)
        checksum, entry = be(file.read(4)), file.read(len(header) + length)
    require(checksum == crc(entry) and entry.startswith(header), "damaged value file")
    return entry[len(header):]


def read_tables(directory):
    """Returns the rows of each table, by their joined partition key and sort key."""
    tables = {table: {} for table in KINDS}
    for key, stored in read_records(directory).items():
        if key[0] == 0x80 and key[3] in tables:
            try:
                value = resolve(directory, key, stored)
                require(be(value[-4:]) == crc(value[:-4]), "damaged value")
                require(value[:2] == bytes([KINDS[key[3]], 1]), "unknown kind or version")
                wrapper = cbor(io.BytesIO(value[2:-4]))
                tables[key[3]][key[4:]] = cbor(io.BytesIO(wrapper[1]))
            except ERRORS as error:
                warn(f"skipped record {key!r}: {error}")
    return tables


# Objects

def current_objects(tables):
    """Yields each object's BUCKET/KEY, the prefix of its content rows, and its version structure."""
    buckets = {}
    for key, row in tables[BUCKET].items():
        bucket = row.get(1, {}).get(2, {})
        if bucket.get(1):
            buckets[bucket[2]] = key[1:]
    for key, row in sorted(tables[OBJECT].items()):
        prefix = key[:18] + key[18:].replace(b"\0", b"\0\xff") + b"\0\0"
        version = row.get(1, {})
        if key[:16] in buckets and version.get(3) == 1:
            yield (buckets[key[:16]] + b"/" + key[18:]).decode(errors="surrogateescape"), prefix, version


def scan_pack(path):
    """Yields the block name, content offset and content length of each apparent record, even in a renamed pack."""
    with open(path, "rb", buffering=0) as file:
        page, pages = 0, -(-path.stat().st_size // PAGE)
        while page < pages:
            try:
                file.seek(page * PAGE)
                header = file.read(64)
            except OSError:  # An unreadable page costs only its own record.
                header = b""
            signed = path.name.encode() + struct.pack(">I", page) + header[:48]
            length = be(header[36:40])
            if header[:4] == b"GRB1" and length < (pages - page) * PAGE:
                yield header[4:36].hex(), page * PAGE + 64, length
                if header[48:] == hashlib.sha256(signed).digest()[:16]:  # An imitation must not hide a record.
                    page += (64 + length) // PAGE
            page += 1


class Blocks:
    def __init__(self, disks):
        self.disks, self.records = disks, {}
        for path in sorted(path for disk in disks for path in disk.glob("packs/*") if path.is_file()):
            try:
                for name, offset, length in scan_pack(path):
                    self.records.setdefault(name, []).insert(0, (path, offset, length))
            except OSError as error:
                warn(f"skipped a pack: {error}")

    def read(self, name):
        """Returns the first copy that matches the hash, which makes the CRCs of records unnecessary."""
        files = [disk / "blocks" / name[:2] / name for disk in self.disks]
        problem = "is missing"
        for path, offset, length in self.records.get(name, []) + [(path, 0, -1) for path in files if path.exists()]:
            try:
                with open(path, "rb") as file:
                    file.seek(offset)
                    data = file.read(length)
                require(data[-1:] != b"\2", "it is erasure-coded")
                content = decompress(data[:-1]) if data[-1:] == b"\1" else data[:-1]
                if blake3(content).hex() == name:
                    return content
                problem = "is damaged"
            except ERRORS as error:
                problem = f"cannot be read: {error}"
        raise ValueError(f"block {name} {problem}")


def read_content(rows, blocks, prefix, version):
    """Yields the content of a version in pieces."""
    def row(owner, number):
        key = prefix + owner + struct.pack(">I", number)
        require(key in rows, "a content row is missing")
        return rows[key]

    if not version.get(4):
        return
    if version.get(8):
        yield row(version[1], 0)[1]
        return
    for part in version.get(11) or [{2: version[1], 3: version[4]}]:
        block_size = part.get(4) or version.get(9)
        for i, _ in enumerate(range(0, part.get(3, 0), block_size or 1)):
            at = 32 * (i % 1024)
            yield blocks.read(row(part[2], i // 1024)[2][at:at + 32].hex())


def write_file(folder, name, size, pieces):
    path = folder / name
    plain = "\0" not in name and not {"", ".", ".."} & set(name.split("/"))
    require(plain and folder in path.resolve().parents, "the key is not a safe file path")
    path.parent.mkdir(parents=True, exist_ok=True)
    file = open(path, "xb")
    try:
        with file:
            file.writelines(pieces)
            require(file.tell() == size, "wrong size")
    except BaseException:
        path.unlink()
        raise


def extract(directory, folder):
    format_lines = set((directory / "FORMAT").read_text().splitlines())
    require("format 11" in format_lines and format_lines & {f"level {n}" for n in range(1, 9)}, "unknown format or level")
    require(not (directory / "ENCRYPTION").exists(), "the node uses encryption at rest")
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    require(not any(folder.iterdir()), f"{folder} is not empty")
    disks = {directory / "blocks"}
    if (directory / "DISKS").exists():
        disks |= {Path(line.partition(" ")[2]) for line in (directory / "DISKS").read_text().splitlines()}
    tables, blocks, written = read_tables(directory), Blocks(sorted(disks)), 0
    for name, prefix, version in current_objects(tables):
        try:
            require(not version.get(14), "it uses SSE-C")
            write_file(folder, name, version.get(4, 0), read_content(tables[CONTENT], blocks, prefix, version))
            written += 1
        except ERRORS as error:
            warn(f"skipped {name!r}: {error}")
    print(f"wrote {written} objects")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    try:
        extract(Path(sys.argv[1]), Path(sys.argv[2]).resolve())
    except ERRORS as error:
        sys.exit(f"extract.py: {error}")
    sys.exit(status)
