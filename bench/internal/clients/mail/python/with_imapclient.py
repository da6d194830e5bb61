"""IMAPClient, which parses the answers."""

import datetime
import importlib.metadata

import imapclient

import messages
from account import HOST, PASSWORD, PORT, TIMEOUT, USER, deliver, digest, recall, remember, show


def version():
    print(importlib.metadata.version("imapclient"))


def connect():
    imap = imapclient.IMAPClient(HOST, int(PORT), ssl=False, timeout=TIMEOUT)
    imap.starttls()
    imap.login(USER, PASSWORD)
    imap.enable("CONDSTORE")
    return imap


def flags(fetched):
    return [(uid, sorted(set(data[b"FLAGS"]) - {b"\\Recent"})) for uid, data in sorted(fetched.items())]


def mailboxes(imap):
    return sorted((name, sorted(set(kinds) - {b"\\Marked", b"\\UnMarked"})) for kinds, _, name in imap.list_folders())


def look():
    with connect() as imap:
        show("namespace", imap.namespace())
        show("mailboxes", *mailboxes(imap))
        show("trash", imap.find_special_folder(imapclient.imapclient.TRASH))
        show("status", sorted(imap.folder_status("Büro", ["MESSAGES", "UNSEEN", "UIDNEXT"]).items()))
        imap.select_folder("INBOX")
        items = ["ENVELOPE", "BODYSTRUCTURE", "INTERNALDATE", "RFC822.SIZE"]
        for uid, data in imap.fetch(imap.search(), items).items():
            show(f"message {uid}", *(f"{key.decode()} {value!r}" for key, value in sorted(data.items())))
        for query in ["UNSEEN", "SMALLER", 1000], ["OR", "FLAGGED", "ANSWERED"], ["TEXT", "Grüße"], ["CC", "eve"]:
            show(f"search {query}", imap.search(query, "UTF-8"))
        show("a range", digest(imap.fetch(3, ["BODY.PEEK[2]<262000.4096>"])[3][b"BODY[2]<262000>"]))


def change():
    with connect() as imap:
        imap.create_folder("Reçus")
        imap.subscribe_folder("Reçus")
        imap.append("Reçus", messages.message("A receipt"), [imapclient.SEEN], datetime.datetime(2025, 3, 1))
        imap.select_folder("INBOX")
        show("added", *sorted(map(sorted, imap.add_flags([1, 5], ["Todo"]).values())))
        imap.remove_flags(3, [imapclient.FLAGGED], silent=True)
        imap.move([7], "Reçus")
        imap.copy([2, 3], "Archive")
        imap.delete_messages([8, 12])
        imap.uid_expunge([8])
        imap.unselect_folder()
        selected = imap.select_folder("INBOX")
        remember("cache", [selected[b"UIDVALIDITY"], selected[b"HIGHESTMODSEQ"]])


def resync():
    validity, modseq = recall("cache")
    with connect() as imap:
        selected = imap.select_folder("INBOX")
        assert selected[b"UIDVALIDITY"] == validity and selected[b"HIGHESTMODSEQ"] > modseq, selected
        uids = imap.search()
        show("left", uids)
        show("changed", *flags(imap.fetch(uids, ["FLAGS"], [f"CHANGEDSINCE {modseq}"])))
        show("search by MODSEQ", list(imap.search(["MODSEQ", modseq + 1])))


def idle():
    with connect() as imap:
        imap.select_folder("INBOX")
        imap.idle()
        deliver("Delivered during IDLE")
        told = []
        while not told:
            answers = imap.idle_check(TIMEOUT)
            assert answers, "IDLE told nothing"
            told = [answer for answer in answers if answer[1] == b"EXISTS"]
        imap.idle_done()
        show("told during IDLE", told)
        show("found", imap.search(["SUBJECT", "during IDLE"]))
