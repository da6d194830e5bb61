package imap

import (
	"bytes"
	"fmt"

	"granary/core/mail"
	"granary/core/mail/mime"
)

// response writes the FETCH response for one message. It writes nothing if it gets no item.
type response struct {
	*session
	index int
	begun bool
}

// item begins an item; its value must follow.
func (r *response) item(name string) *output {
	out := &r.out
	switch {
	case r.begun:
		out.text(" ")
	case r.enabled.has(uidOnly):
		out.text("* ")
		out.number(uint64(r.box.messages.At(r.index).UID))
		out.text(" UIDFETCH (")
	default:
		out.text("* ")
		out.number(uint64(r.index + 1))
		out.text(" FETCH (")
	}
	r.begun = true
	out.text(name, " ")
	return out
}

func (r *response) end() {
	if r.begun {
		r.out.text(")\r\n")
	}
}

func (r *response) uid(m *mail.Message)   { r.item("UID").number(uint64(m.UID)) }
func (r *response) flags(m *mail.Message) { r.item("FLAGS").text("(", string(m.Flags), ")") }

func (r *response) modSeq(m *mail.Message) {
	r.item("MODSEQ").text("(")
	r.out.number(m.ModSeq)
	r.out.text(")")
}

// attribute writes an item that is no section.
func (r *response) attribute(name string, m *mail.Message, summary *mail.Summary) {
	switch name {
	case "UID":
		r.uid(m)
	case "FLAGS":
		r.flags(m)
	case "MODSEQ":
		r.modSeq(m)
	case "INTERNALDATE":
		r.item(name).text(`"`, m.Date().Format(dateTimeLayout), `"`)
	case "RFC822.SIZE":
		r.item(name).number(uint64(m.Size))
	case "EMAILID":
		r.item(name).text("(", emailID(m.Blob), ")")
	case "THREADID":
		r.item(name).text("NIL")
	case "PREVIEW":
		r.item(name).text(quoted(summary.Preview, r.enabled.has(utf8Names)))
	case "BODY", "BODYSTRUCTURE":
		format := mime.Format{Extended: name == "BODYSTRUCTURE", Rev2: r.enabled.has(rev2)}
		put(r.item(name), summary.Root.AppendStructure(nil, format))
	}
}

// section writes an item that is a piece of the message, or is made from one.
func (r *response) section(it item, c *content) (err error) {
	sec := it.section
	source := sec.source(c.summary.Root)
	data, held := c.held(source)
	switch {
	case !held && sec.form == raw:
		return r.streamSection(it.name, c.summary, source)
	case !held:
		defer r.release()
		if err := r.reserve(2 * source.n); err != nil { // with what is made of it
			return err
		}
		if data, err = r.load(r.ctx, c.summary, source); err != nil {
			return err
		}
	}
	switch sec.form {
	case envelope:
		put(r.item(it.name), mime.AppendEnvelope(nil, data))
		return nil
	case withFields, otherFields:
		if source.n > 0 {
			data = mime.AppendFields(nil, data, sec.fields, sec.form == otherFields)
		}
	case decoded, decodedCount:
		if data, err = c.summary.Root.Binary(sec.path, data); err != nil {
			return err
		}
	}
	if sec.form == decodedCount {
		r.item(it.name).number(uint64(len(data)))
		return nil
	}
	if sec.form != raw {
		part := sec.cut(int64(len(data)))
		data = data[part.offset:part.end()]
	}
	if sec.form == decoded && bytes.IndexByte(data, 0) >= 0 {
		r.item(it.name).line("~{%d}", len(data))
		put(&r.out, data)
		return nil
	}
	r.item(it.name).line("{%d}", len(data))
	putText(&r.out, data)
	return nil
}

// putText writes bytes of a literal. That must not have the byte 0, so 0x80 stands for it, as in Dovecot.
func putText(out *output, data []byte) {
	for {
		before, after, found := bytes.Cut(data, []byte{0})
		if put(out, before); !found {
			return
		}
		put(out, "\x80")
		data = after
	}
}

// writerFunc is a function as an io.Writer.
type writerFunc func(p []byte) error

// Write implements io.Writer.
func (w writerFunc) Write(p []byte) (int, error) { return len(p), w(p) }

// streamSection writes a range of a message while it is read. The item begins with the first bytes. After
// that an error cannot be told, and ends the connection.
func (r *response) streamSection(name string, summary *mail.Summary, e extent) error {
	sent := int64(0)
	err := r.account.Read(r.ctx, summary, e.offset, e.n, writerFunc(func(p []byte) error {
		if sent == 0 && len(p) > 0 {
			r.item(name).line("{%d}", e.n)
		}
		sent += int64(len(p))
		putText(&r.out, p)
		return r.out.err
	}))
	if 0 < sent && sent < e.n && r.out.err == nil {
		r.out.err = fmt.Errorf("a message broke off after %d of %d bytes: %v", sent, e.n, err)
	}
	return err
}
