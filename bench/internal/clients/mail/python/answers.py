"""Parses the answers of an IMAP server, and prints them in the normal form that transcript.py describes."""

import itertools
import re

from account import digest

TOKEN = re.compile(rb' ?(?:(\()|(\))|"((?:[^"\\\r\n]|\\["\\])*)"|~?\{(\d+)\}\r\n|([^ ()"\[]+(?:\[.*?\][^ ()]*)?))')
STATUS = re.compile(rb"(\S+) (OK|NO|BAD|BYE)(?: \[(.*?)\])? ")


def parse(data, at=0):
    """Returns a list of atoms (str), strings (bytes) and lists, and where it ends."""
    items = []
    while at < len(data):
        token = TOKEN.match(data, at)
        assert token, f"bad syntax at {at} of {data}"
        opens, closes, quoted, size, atom = token.groups()
        at = token.end()
        if closes:
            break
        if opens:
            item, at = parse(data, at)
        elif size:
            item, at = data[at:at + int(size)], at + int(size)
        else:
            item = atom.decode() if atom else re.sub(rb"\\(.)", rb"\1", quoted)
        items.append(item)
    return items, at


def text(item):
    if isinstance(item, list):
        return "(" + " ".join(map(text, item)) + ")"
    if isinstance(item, str):
        return item
    return repr(item)[1:] if len(item) < 400 else f"<{len(item)} bytes, {digest(item)}>"


def name(item):
    return item.encode() if isinstance(item, str) else item


def flags(items):
    return sorted(flag for flag in items if flag.lower() not in ("\\recent", "\\marked", "\\unmarked"))


def pairs(items):
    """Returns names and values, ordered by name."""
    found = []
    for key, value in zip(items[::2], items[1::2], strict=True):
        key = key.upper().replace('"', "")
        if key in ("MODSEQ", "HIGHESTMODSEQ", "UIDVALIDITY"):
            value = "N"
        found.append(f"{key} {text(flags(value) if key == 'FLAGS' else value)}")
    return sorted(found)


def code(data):
    match parse(data)[0]:
        case [] | ["CAPABILITY" | "MAILBOXID" | "CLIENTBUG", *_]:
            return ""
        case ["UIDVALIDITY" | "HIGHESTMODSEQ" | "APPENDUID" | "COPYUID" as word, _, *rest]:
            return " ".join([word, "N", *rest])
        case ["PERMANENTFLAGS", items]:
            return "PERMANENTFLAGS " + text(flags(items))
    return data.decode()


def lines(answer):
    """Returns the normal form of one answer. What is long has a line for each item."""
    if answer.startswith(b"+"):
        return ["+"]
    if status := STATUS.match(answer):
        head = status[1].decode() + " " + status[2].decode()
        if rest := code(status[3] or b""):
            return [f"{head} [{rest}]"]
        return [] if head == "* OK" else [head]
    match parse(answer)[0][1:]:
        case [_, "RECENT"]:
            return []
        case ["CAPABILITY" | "ENABLED" as word, *names]:
            return [f"* {word} {item}" for item in sorted(names)]
        case ["FLAGS", items]:
            return ["* FLAGS " + text(flags(items))]
        case ["LIST" | "LSUB" as word, kinds, separator, mailbox, *rest]:
            items = [word, flags(kind.lower() for kind in kinds), separator, name(mailbox), *rest]
        case ["STATUS", mailbox, items]:
            items = ["STATUS", name(mailbox), pairs(items)]
        case ["QUOTAROOT", *names]:
            items = ["QUOTAROOT", *map(name, names)]
        case [number, "FETCH", items]:
            items = [number, "FETCH", pairs(items)]
            if len(text(items)) > 100:
                return [f"* {number} FETCH {item}" for item in items[2]]
        case ["ESEARCH", tag, *rest]:
            uid = rest[:1] if rest[:1] == ["UID"] else []
            items = ["ESEARCH", tag, *uid, *pairs(rest[len(uid):])]
        case ["SEARCH", *numbers, ["MODSEQ", _]]:
            items = ["SEARCH", *numbers, "(MODSEQ N)"]
        case items:
            pass
    return ["* " + " ".join(map(text, items))]


def descending(found):
    """Rewrites each run of EXPUNGE so that it begins with the last message."""
    result = []
    for expunges, run in itertools.groupby(found, lambda line: line.endswith(" EXPUNGE")):
        if expunges:
            numbers = list(range(1, 1000))
            gone = [numbers.pop(int(line.split()[1]) - 1) for line in run]
            run = [f"* {number} EXPUNGE" for number in sorted(gone, reverse=True)]
        result += run
    return result


def normal(command, answers):
    found = descending([line for answer in answers for line in lines(answer)])
    if ";;" in command:  # a server may work on several at once
        found.sort(key=lambda line: line.split()[0])
    if re.search(r"\b(SELECT|EXAMINE|LIST|LSUB)\b", command, re.I) and ";;" not in command:
        return sorted(found)
    return [line for line in found if not line.startswith(("* FLAGS", "* OK [PERMANENTFLAGS"))]
