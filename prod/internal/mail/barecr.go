package mail

import (
	"bytes"
	"fmt"
	"io"
	"time"

	"github.com/emersion/go-smtp"
)

// errBareCR rejects a submitted message with a CR that is not followed by LF (RFC 5321 §2.3.8). Unlike LMTP,
// submission cannot preserve it: other software might treat it as a line ending, and find a second From field
// or a second message.
var errBareCR = smtpError(550, 6, 0, "the message contains a bare CR")

// lingerTimeout is how long the input of a rejected client is discarded before its connection is closed.
const lingerTimeout = time.Minute

func hasBareCR(message []byte) bool {
	return bytes.Count(message, []byte("\r")) != bytes.Count(message, []byte("\r\n"))
}

// strictCRReader reads the content of a DATA command, and fails at its first bare CR. After one, the client and
// the server may disagree about where lines end, and so about where the message ends.
type strictCRReader struct {
	in      io.Reader
	afterCR bool
	bareCR  bool
}

// Read implements io.Reader. It reads single bytes, because go-smtp waits until it has filled the buffer.
//
// Errors: errBareCR, and those of the underlying reader.
func (r *strictCRReader) Read(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		var read int
		read, err = r.in.Read(p[n : n+1])
		if read == 0 {
			break
		}
		if r.afterCR && p[n] != '\n' {
			r.bareCR = true
			return n, errBareCR
		}
		r.afterCR = p[n] == '\r'
		n++
	}
	return n, err
}

// rejectAndDisconnect answers a DATA command without waiting for the end of the message, and closes the
// connection, so that no part of the message is read as a command. It first discards the client's input,
// because a client that is still sending would otherwise see a reset instead of the reply.
func (ss *submissionSession) rejectAndDisconnect(reply *smtp.SMTPError) {
	ss.Logout()
	ss.account = nil // go-smtp may still run the commands that it has buffered
	defer ss.conn.Close()
	ss.conn.SetDeadline(time.Now().Add(lingerTimeout))
	status := reply.EnhancedCode
	fmt.Fprintf(ss.conn, "%d %d.%d.%d %s\r\n421 4.5.0 closing the connection\r\n", reply.Code, status[0], status[1],
		status[2], reply.Message)
	io.Copy(io.Discard, ss.conn)
}
