package mime

import (
	"bytes"
	"iter"
	"slices"
	"strings"
)

// firstLine returns the first line of text, including its line ending if present.
func firstLine(text []byte) []byte {
	if i := bytes.IndexByte(text, '\n'); i >= 0 {
		return text[:i+1]
	}
	return text
}

func trimLineEnd(line []byte) []byte {
	if line, ok := bytes.CutSuffix(line, []byte("\n")); ok {
		return bytes.TrimSuffix(line, []byte("\r"))
	}
	return line
}

func isEmptyLine(line []byte) bool { return string(line) == "\r\n" || string(line) == "\n" }

func isBlank(c byte) bool { return c == ' ' || c == '\t' }

func isSpace(c byte) bool { return isBlank(c) || c == '\r' || c == '\n' }

// HeaderSize returns the length of a message's header, including the blank line that ends it.
func HeaderSize(message []byte) int { return (&parser{message: message}).headerEnd(0) }

// Field is a message header field. Its slices alias the header.
type Field struct {
	Name  []byte // empty for a line without a colon
	Value []byte // still folded and encoded; never nil
	Raw   []byte // the complete field, including line endings
}

// Fields iterates over the fields of a header. It stops at the blank line, so a complete message may be
// passed.
func Fields(header []byte) iter.Seq[Field] {
	return func(yield func(Field) bool) {
		for rest := header; len(rest) > 0; {
			line := firstLine(rest)
			if isEmptyLine(line) {
				return
			}

			n := len(line)
			for n < len(rest) && isBlank(rest[n]) {
				n += len(firstLine(rest[n:]))
			}

			f := Field{Raw: rest[:n], Value: trimLineEnd(rest[:n])}
			if colon := bytes.IndexByte(line, ':'); colon >= 0 {
				f.Name, f.Value = bytes.TrimRight(line[:colon], " \t"), f.Value[colon+1:]
				for len(f.Value) > 0 && isBlank(f.Value[0]) {
					f.Value = f.Value[1:]
				}
			}

			rest = rest[n:]
			if !yield(f) {
				return
			}
		}
	}
}

// HasName reports whether the field has the given name, ignoring case.
func (f Field) HasName(name string) bool {
	return len(f.Name) == len(name) && name != "" && strings.EqualFold(string(f.Name), name)
}

// DecodedValue returns the field's value in UTF-8, unfolded and with encoded words decoded.
func (f Field) DecodedValue() string { return decodeEncodedWords(unfoldValue(f.Value)) }

// unfoldValue removes the line breaks from a folded header value.
func unfoldValue(value []byte) []byte {
	if bytes.IndexByte(value, '\n') < 0 {
		return value
	}
	out := make([]byte, 0, len(value))
	for line := range bytes.Lines(value) {
		out = append(out, trimLineEnd(line)...)
	}
	return out
}

// lookupField returns the value of the first header field with the given name, or nil.
func lookupField(header []byte, name string) []byte {
	for f := range Fields(header) {
		if f.HasName(name) {
			return f.Value
		}
	}
	return nil
}

// AppendMatchingFields implements HEADER.FIELDS: it appends the header fields that match one of names, ignoring case,
// followed by a blank line. If exclude is true it appends the other fields instead, for HEADER.FIELDS.NOT.
func AppendMatchingFields(dst, header []byte, names []string, exclude bool) []byte {
	size := 0
	for f := range Fields(header) {
		size += len(f.Raw)
		if slices.ContainsFunc(names, f.HasName) != exclude {
			dst = append(dst, f.Raw...)
		}
	}
	if size == len(header) && !exclude {
		return append(dst, "\r\n"...)
	}
	return append(dst, firstLine(header[size:])...)
}
