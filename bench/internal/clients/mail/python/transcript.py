"""Sends the commands of transcript/STEP.txt, and prints the answers in a normal form: transcript.py STEP.

A line of such a file is a command without its tag. Empty lines and those after # are comments.

    B: COMMAND       sends it on a second connection, which reaches another node; the default is A
    ~ COMMAND        compares only how it ends
    COMMAND ;; NEXT  sends both before it reads an answer
    ... <<TEXT>>     is a literal, and <<+TEXT>> one that does not wait; TEXT may have \\r, \\n and \\xHH
    COMMAND => LINE  answers the request to continue with LINE
    !deliver         delivers a message by LMTP
    !await WORD      reads until a line has WORD, during IDLE
    !done            ends IDLE

$USER, $PASSWORD and $PLAIN are the credentials. $VALIDITY is the last UIDVALIDITY that the server told.
"!mark" sets $MARK to the greatest MODSEQ that it told. Connections log in, except in the step login.

The normal form leaves out what the protocol leaves to the server: text for people, the form of strings, the
case of keywords, the order of items, flags and expunges, and the values of MODSEQ and UIDVALIDITY. It also leaves out
\\Recent, the lists of permitted flags outside SELECT, and the codes CAPABILITY, MAILBOXID and CLIENTBUG.
"""

import base64
import codecs
import os
import re
import socket
import ssl
import string
import sys
import zlib

from account import HOST, PASSWORD, PORT, TIMEOUT, USER, deliver, show
from answers import normal

values = {"USER": USER, "PASSWORD": PASSWORD, "PLAIN": base64.b64encode(f"\0{USER}\0{PASSWORD}".encode()).decode(),
          "HIGHEST": 0}


class Connection:
    def __init__(self):
        self.socket = socket.create_connection((HOST, int(PORT)), TIMEOUT)
        self.ahead, self.deflate, self.inflate = b"", None, None
        self.read_line()

    def write(self, data):
        if self.deflate:
            data = self.deflate.compress(data) + self.deflate.flush(zlib.Z_SYNC_FLUSH)
        self.socket.sendall(data)

    def fill(self):
        data = self.socket.recv(1 << 16)
        if not data:
            raise EOFError
        self.ahead += self.inflate.decompress(data) if self.inflate else data

    def read_line(self):
        """Returns a line with its literals."""
        start = 0
        while True:
            while (end := self.ahead.find(b"\r\n", start)) < 0:
                self.fill()
            literal = re.search(rb"\{(\d+)\}$", self.ahead[start:end])
            if not literal:
                line, self.ahead = self.ahead[:end], self.ahead[end + 2:]
                note(line)
                return line
            start = end + 2 + int(literal[1])

    def read_until(self, pattern):
        lines = [self.read_line()]
        while not re.match(pattern, lines[-1]):
            lines.append(self.read_line())
        return lines

    def send(self, text):
        """Sends commands, and returns the answers up to the last one's end."""
        text, _, reply = string.Template(text).safe_substitute(values).partition(" => ")
        commands = text.split(" ;; ")
        last, lines, data = b"t%d " % len(commands), [], b""
        for tag, command in enumerate(commands, 1):
            data += b"t%d " % tag
            for i, piece in enumerate(re.split("<<(.*?)>>", command)):
                piece = codecs.escape_decode(piece.encode())[0] if i % 2 else piece.encode()
                if i % 2 and piece.startswith(b"+"):
                    data += b"{%d+}\r\n" % (len(piece) - 1) + piece[1:]
                elif i % 2:
                    self.write(data + b"{%d}\r\n" % len(piece))
                    lines += self.read_until(rb"\+|" + last)
                    if lines[-1].startswith(last):
                        return lines
                    data = piece
                else:
                    data += piece
            data += b"\r\n"
        self.write(data)
        lines += self.read_until(rb"\+|" + last)
        if reply and lines[-1].startswith(b"+"):
            self.write(reply.encode() + b"\r\n")
            lines += self.read_until(last)
        if lines[-1].startswith(last + b"OK") and text == "STARTTLS":
            self.socket = ssl.create_default_context().wrap_socket(self.socket, server_hostname=HOST)
        if lines[-1].startswith(last + b"OK") and text == "COMPRESS DEFLATE":
            self.deflate, self.inflate = zlib.compressobj(wbits=-15), zlib.decompressobj(-15)
        return lines

    def run(self, text):
        match text.split():
            case ["!deliver"]:
                deliver("Delivered meanwhile")
            case ["~", *_]:
                return self.send(text[2:])[-1:]
            case ["!mark"]:
                values["MARK"] = values["HIGHEST"]
            case ["!await", word]:
                return self.read_until(b".*" + word.encode())
            case ["!done"]:
                self.write(b"DONE\r\n")
                return self.read_until(b"t1 ")
            case _:
                return self.send(text)
        return []


def note(line):
    if found := re.search(rb"UIDVALIDITY (\d+)", line):
        values["VALIDITY"] = int(found[1])
    for number in re.findall(rb"MODSEQ \(?(\d+)", line):
        values["HIGHEST"] = max(values["HIGHEST"], int(number))


def play(step, log):
    connections = {}
    with open(os.path.join(os.environ["HERE"], "transcript", step + ".txt")) as file:
        lines = [line.rstrip("\n") for line in file if line.strip() and line[0] != "#"]
    for line in lines:
        name, text = re.fullmatch(r"(?:([A-Z]): )?(.*)", line).groups("A")
        if name not in connections:
            connections[name] = Connection()
            if step != "login":
                assert connections[name].send("LOGIN $USER $PASSWORD")[-1].startswith(b"t1 OK")
        try:
            answers = connections[name].run(text)
        except (EOFError, ConnectionError):
            answers = [b"* CLOSED"]
            del connections[name]
        print(line, *(repr(answer[:500]) for answer in answers), sep="\n    ", file=log, flush=True)
        if answers:
            show(f"{step}: {line}", *normal(text, answers))


if sys.argv[1] == "version":
    print("-")
else:
    with open("wire.txt", "a") as wire:
        play(sys.argv[1], wire)
