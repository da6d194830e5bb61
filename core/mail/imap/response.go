package imap

import (
	"bytes"
	"fmt"

	"granary/core/mail"
	"granary/core/mail/mime"
)

// fetchResponse writes the FETCH response for one message. A response without items produces no output.
type fetchResponse struct {
	*session
	index   int
	started bool
}

// beginItem writes an item's name, starting the response if necessary. The caller must write the value next.
func (r *fetchResponse) beginItem(name string) *responseWriter {
	out := &r.out
	if r.started {
		out.writeText(" ")
	} else {
		out.writeText("* ")
		out.writeNumber(uint64(r.index + 1))
		out.writeText(" FETCH (")
	}
	r.started = true
	out.writeText(name, " ")
	return out
}

func (r *fetchResponse) endResponse() {
	if r.started {
		r.out.writeText(")\r\n")
	}
}

func (r *fetchResponse) writeUID(m *mail.Message) { r.beginItem("UID").writeNumber(uint64(m.UID)) }
func (r *fetchResponse) writeFlags(m *mail.Message) {
	r.beginItem("FLAGS").writeText("(", string(m.Flags), ")")
}

func (r *fetchResponse) writeModSeq(m *mail.Message) {
	r.beginItem("MODSEQ").writeText("(")
	r.out.writeNumber(m.ModSeq)
	r.out.writeText(")")
}

// writeAttribute writes a FETCH item that needs only the view and the summary.
func (r *fetchResponse) writeAttribute(name string, m *mail.Message, summary *mail.Summary) {
	switch name {
	case "UID":
		r.writeUID(m)
	case "FLAGS":
		r.writeFlags(m)
	case "MODSEQ":
		r.writeModSeq(m)
	case "INTERNALDATE":
		r.beginItem(name).writeText(`"`, m.Date().Format(dateTimeLayout), `"`)
	case "RFC822.SIZE":
		r.beginItem(name).writeNumber(uint64(m.Size))
	case "EMAILID":
		r.beginItem(name).writeText("(", emailID(m.Blob), ")")
	case "THREADID":
		r.beginItem(name).writeText("NIL")
	case "PREVIEW":
		r.beginItem(name).writeText(formatString(summary.Preview, r.enabled.hasAny(utf8Names)))
	case "BODY", "BODYSTRUCTURE":
		format := mime.StructureOptions{Extended: name == "BODYSTRUCTURE", Rev2: r.enabled.hasAny(rev2)}
		writeData(r.beginItem(name), summary.Root.AppendStructure(nil, format))
	}
}

// writeSection writes a FETCH item that consists of, or is derived from, the message's bytes.
func (r *fetchResponse) writeSection(it fetchItem, c *messageContent) (err error) {
	sec := it.section
	source := sec.sourceRange(c.summary.Root)
	data, buffered := c.bufferedBytes(source)
	switch {
	case !buffered && sec.form == formRaw:
		return r.streamSection(it.name, c.summary, source)
	case !buffered:
		defer r.releaseMemory()
		if err := r.reserveMemory(2 * source.n); err != nil { // the source and the data derived from it
			return err
		}
		if data, err = r.readMessageRange(r.ctx, c.summary, source); err != nil {
			return err
		}
	}

	switch sec.form {
	case formEnvelope:
		writeData(r.beginItem(it.name), mime.AppendEnvelope(nil, data))
		return nil
	case formFields, formFieldsNot:
		if source.n > 0 {
			data = mime.AppendMatchingFields(nil, data, sec.fields, sec.form == formFieldsNot)
		}
	case formBinary, formBinarySize:
		if data, err = c.summary.Root.DecodeBinary(sec.path, data); err != nil {
			return err
		}
	}

	if sec.form == formBinarySize {
		r.beginItem(it.name).writeNumber(uint64(len(data)))
		return nil
	}

	// For raw sections, the partial range was already applied to the source. For the others it refers to the
	// derived data.
	if sec.form != formRaw {
		part := sec.clampRange(int64(len(data)))
		data = data[part.offset:part.end()]
	}

	// An ordinary literal must not contain NUL, which requires the literal8 syntax (RFC 3516).
	if sec.form == formBinary && bytes.IndexByte(data, 0) >= 0 {
		r.beginItem(it.name).writeLine("~{%d}", len(data))
		writeData(&r.out, data)
		return nil
	}

	r.beginItem(it.name).writeLine("{%d}", len(data))
	writeLiteralData(&r.out, data)
	return nil
}

// writeLiteralData writes the content of a literal. NUL bytes are not allowed there, so they are replaced
// with 0x80, as Dovecot does.
func writeLiteralData(out *responseWriter, data []byte) {
	for {
		before, after, found := bytes.Cut(data, []byte{0})
		writeData(out, before)
		if !found {
			return
		}
		writeData(out, "\x80")
		data = after
	}
}

// writerFunc adapts a function to io.Writer.
type writerFunc func(p []byte) error

// Write passes p on and always reports it as fully written; only the error indicates a failure.
func (w writerFunc) Write(p []byte) (int, error) { return len(p), w(p) }

// streamSection streams a byte range of a message to the client. The item starts only when the first bytes
// arrive. After that, a read error cannot be reported in the protocol and closes the connection.
func (r *fetchResponse) streamSection(name string, summary *mail.Summary, e byteRange) error {
	sent := int64(0)
	err := r.account.ReadListedMessage(r.ctx, summary, e.offset, e.n, writerFunc(func(p []byte) error {
		if sent == 0 && len(p) > 0 {
			r.beginItem(name).writeLine("{%d}", e.n)
		}
		sent += int64(len(p))
		writeLiteralData(&r.out, p)
		return r.out.err
	}))
	if 0 < sent && sent < e.n && r.out.err == nil {
		r.out.err = fmt.Errorf("message read failed after %d of %d bytes: %v", sent, e.n, err)
	}
	return err
}
