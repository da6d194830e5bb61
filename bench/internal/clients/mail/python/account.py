"""The steps that all mail clients share, and what the scripts in Python need."""

import hashlib
import imaplib
import json
import os
import re
import ssl
import subprocess

import messages

HOST, PORT = os.environ["IMAP"].split(":")
USER, PASSWORD = os.environ["ADDRESS"], os.environ["PASSWORD"]
TIMEOUT = 60  # seconds

# Header fields that servers and mbsync add. They differ from run to run.
TRACE = re.compile(rb"^(Return-Path|Delivered-To|Received|X-TUID):.*\n([ \t].*\n)*", re.M)


def show(title, *lines):
    print(">", title)
    for line in lines:
        print(line)


def digest(data):
    return hashlib.sha256(data).hexdigest()[:16]


def remember(name, value):
    with open(name + ".json", "w") as file:
        json.dump(value, file)


def recall(name):
    with open(name + ".json") as file:
        return json.load(file)


def deliver(subject):
    subprocess.run([os.environ["MAIN"], "swaks", "deliver", subject], check=True)


def ok(answer):
    status, data = answer
    assert status == "OK", answer
    return data


def connect():
    imap = imaplib.IMAP4(HOST, int(PORT), TIMEOUT)
    imap.starttls(ssl.create_default_context())
    imap.authenticate("PLAIN", lambda _: f"\0{USER}\0{PASSWORD}".encode())
    return imap


def uidvalidity(imap, name):
    return int(re.search(rb"UIDVALIDITY (\d+)", ok(imap.status(name, "(UIDVALIDITY)"))[0])[1])


def seed():
    with connect() as imap:
        for name, content in messages.MAILBOXES.items():
            if name != "INBOX":
                ok(imap.create(name))
                ok(imap.subscribe(name))
            for day, (flags, text) in enumerate(content, 1):
                ok(imap.append(name, flags, f'"{day:02}-Feb-2025 09:30:00 +0000"', text))
        remember("seeded", {name: uidvalidity(imap, name) for name in ("INBOX", "Work")})


def meddle():
    """Changes mail as another device of the user would."""
    with connect() as imap:
        ok(imap.select("INBOX"))
        ok(imap.uid("STORE", "1", "-FLAGS", "(\\Seen)"))
        ok(imap.uid("STORE", "9", "+FLAGS", "(\\Flagged)"))
        ok(imap.uid("STORE", "10", "+FLAGS", "(\\Deleted)"))
        ok(imap.uid("EXPUNGE", "10"))
        ok(imap.create("Later"))
        ok(imap.uid("MOVE", "11", "Later"))
    deliver("Delivered meanwhile")


def state():
    """Prints all mail. Three connections, which reach the three nodes, must agree also on the numbers."""
    views = [everything() for _ in range(3)]
    assert views[0] == views[1] == views[2], f"the nodes disagree: {views}"
    for name, validity in recall("seeded").items():
        assert views[0][f'"{name}"'][0] == validity, f"UIDVALIDITY of {name} has changed"
    show("mailboxes at the end", *sorted(views[0]))
    show("messages at the end",
         *sorted(f"{name} {line}" for name, (_, content) in views[0].items() for line in content.values()))


def everything():
    view = {}
    with connect() as imap:
        for line in ok(imap.list()):
            if b"\\noselect" not in line.lower() and b"\\nonexistent" not in line.lower():
                name = line.decode().split(' "/" ')[1]
                name = name if name.startswith('"') else f'"{name}"'
                view[name] = uidvalidity(imap, name), contents(imap, name)
    return view


def contents(imap, name):
    ok(imap.select(name, readonly=True))
    data = ok(imap.uid("FETCH", "1:*", "(FLAGS INTERNALDATE BODY.PEEK[])"))
    found = {}
    for i, item in enumerate(data):
        if isinstance(item, tuple):
            about, text = (item[0] + data[i + 1]).decode(), TRACE.sub(b"", item[1])
            flags = sorted(set(re.search(r"FLAGS \((.*?)\)", about)[1].split()) - {"\\Recent"})
            date = re.search(r'INTERNALDATE "(.*?-2025 .*?)"', about)
            subject = re.search(rb"^Subject: (.*)\r", text, re.M)[1].decode()
            found[re.search(r"UID (\d+)", about)[1]] = " ".join(
                [subject + ":", digest(text), date[1] if date else "today", *flags])
    return found
