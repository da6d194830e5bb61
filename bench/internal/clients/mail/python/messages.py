"""The messages that every mail client finds at first."""

import base64
import random


def message(subject, body="Nothing to see.\n", fields="", sender="Bob <bob@example.net>", day=1):
    name = "".join(c for c in subject if c.isalnum())
    text = (f"From: {sender}\nTo: Alice <alice@example.org>\nSubject: {subject}\n"
            f"Date: {day} Feb 2025 10:00:00 +0100\nMessage-ID: <{name}@example.net>\n{fields}\n{body}")
    return text.replace("\n", "\r\n").encode()


def multipart(kind, *parts):
    """Returns a body and its header fields."""
    body = "".join(f"--{kind}\n{part}\n" for part in parts) + f"--{kind}--\n"
    return body, f'MIME-Version: 1.0\nContent-Type: multipart/{kind}; boundary="{kind}"\n'


PHOTO = random.Random(1).randbytes(400_000)
INNER = message("The first plan", *multipart("alternative", "\nDig a tunnel.", "Content-Type: text/html\n\n<p>Dig."))

# Each has its flags, and its text.
INBOX = [
    ("\\Seen", message("Lunch on Friday", "Shall we have noodles?\n")),
    ("", message("Quarterly report", *multipart(
        "alternative", "Content-Type: text/plain; charset=utf-8\n\nRevenue is up.",
        "Content-Type: text/html; charset=utf-8\nContent-Transfer-Encoding: quoted-printable\n\n"
        "<p>Revenue is <b>up</b> by 3 =E2=82=AC.</p>"), sender="Carol <carol@example.com>", day=2)),
    ("\\Flagged", message("Holiday photos", *multipart(
        "mixed", "Content-Type: text/plain\n\nThe beach at dawn.",
        'Content-Type: image/jpeg; name="beach.jpg"\nContent-Transfer-Encoding: base64\n'
        'Content-Disposition: attachment; filename="beach.jpg"\nContent-ID: <beach>\n\n'
        + base64.encodebytes(PHOTO).decode()), day=3)),
    ("$Label1", message(
        "=?utf-8?q?Gr=C3=BC=C3=9Fe_aus_K=C3=B6ln?=", "Schöne Grüße vom Dom.\n",
        "MIME-Version: 1.0\nContent-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: 8bit\n",
        "=?iso-8859-1?q?J=FCrgen?= <juergen@example.de>", day=4)),
    ("\\Seen $Forwarded", message("Fwd: The first plan", *multipart(
        "mixed", "\nSee below.", "Content-Type: message/rfc822\n\n" + INNER.decode().replace("\r", "")), day=5)),
    ("\\Seen \\Answered", message(
        "Re: Lunch on Friday", "Noodles it is.\n",
        'In-Reply-To: <LunchonFriday@example.net>\nCc: Team: dave@example.com,\n "Eve, Q." <eve@example.com>;\n'
        "Bcc: secret@example.com\nReply-To: lunch@example.net\n", "Carol <carol@example.com>", day=6)),
] + [("", message(f"Notice {n}", f"This is notice number {n}.\n", day=n)) for n in range(7, 13)]

MAILBOXES = {
    "INBOX": INBOX,
    "Work": [("\\Seen", message(f"Task {n}", day=n)) for n in range(1, 4)],
    "Work/2024": [("", message("Old task"))],
    "B&APw-ro": [("\\Draft", message("Office hours"))],
}
