"""Python's imaplib. It has no IDLE before 3.14, so this sends it by hand, as its users do."""

import email
import platform

import messages
from account import connect, deliver, digest, ok, recall, remember, show, uidvalidity


def version():
    print(platform.python_version())


def subjects(imap, uids):
    data = ok(imap.uid("FETCH", uids, "(BODY.PEEK[HEADER.FIELDS (SUBJECT)])"))
    return [item[1].decode().strip() for item in data if isinstance(item, tuple)]


def names(lines):
    return sorted(line.decode().split(' "/" ')[1].strip('"') for line in lines)


def look():
    with connect() as imap:
        show("mailboxes", *names(ok(imap.list())))
        show("subscribed", *names(ok(imap.lsub())))
        remember("uidvalidity", uidvalidity(imap, "INBOX"))
        show("select", ok(imap.select()))
        show("subjects", *subjects(imap, "1:*"))
        for query in "UNSEEN", "FROM carol", "BODY noodles", "SINCE 5-Feb-2025 NOT SUBJECT notice", "LARGER 99999":
            show("search " + query, ok(imap.search(None, query)))
        imap.literal = "Köln".encode()
        show("search in UTF-8", ok(imap.search("UTF-8", "SUBJECT")))
        photo = email.message_from_bytes(ok(imap.fetch("3", "(RFC822)"))[0][1]).get_payload(1)
        assert photo.get_payload(decode=True) == messages.PHOTO
        show("a part", digest(ok(imap.fetch("2", "(BODY.PEEK[2])"))[0][1]))


def change():
    with connect() as imap:
        ok(imap.create("Projects"))
        ok(imap.create("Projects/Bridge"))
        ok(imap.append("Projects/Bridge", "\\Draft", 1740000000, messages.message("A draft")))
        ok(imap.rename("Projects", "Plans"))
        ok(imap.delete("Work/2024"))
        ok(imap.select())
        ok(imap.store("2,4", "+FLAGS", "(\\Seen Important)"))
        ok(imap.copy("7:8", "Archive"))
        ok(imap.store("7:8", "+FLAGS", "\\Deleted"))
        show("expunged", len(ok(imap.expunge())))
        ok(imap.close())


def resync():
    with connect() as imap:
        assert uidvalidity(imap, "INBOX") == recall("uidvalidity")
        ok(imap.select())
        for query in "ALL", "FLAGGED", "UNSEEN":
            show("later " + query, ok(imap.uid("SEARCH", query)))
        show("new", *subjects(imap, "13:*"))


def idle():
    with connect() as imap:
        ok(imap.select())
        imap.send(b"wait IDLE\r\n")
        assert imap.readline().startswith(b"+")
        deliver("Delivered during IDLE")
        while b"EXISTS" not in (line := imap.readline()):
            assert line
        show("told during IDLE", line)
        imap.send(b"DONE\r\n")
        while not (line := imap.readline()).startswith(b"wait OK"):
            assert line.startswith(b"* "), line
        show("last", *subjects(imap, "*"))
