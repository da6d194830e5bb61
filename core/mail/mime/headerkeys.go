package mime

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"
	"time"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

// HeaderKeys holds the parsed values by which SORT, THREAD and most searches use a header, in at most 12 KiB and
// typically a few hundred bytes. It is a sequence of strings, each preceded by its length in two bytes. The zero value
// has the sort keys of an empty header, and decides no search.
type HeaderKeys string

// HeaderKeysVersion identifies the meaning of HeaderKeys. Those of another version must be discarded. Increment the
// number whenever NewHeaderKeys returns something else for any header.
const HeaderKeysVersion = "1 " + unicode.Version + " " + norm.Version

// KeyPosition is the position of a string in HeaderKeys.
type KeyPosition int

// The strings in HeaderKeys. SORT and THREAD order a message by the exported ones, which are folded, and
// truncated to 256 bytes.
const (
	dateKey    KeyPosition = iota // Unix seconds in eight bytes and the zone's offset in four, or empty
	idsKey                        // the MessageID of the message, and then those of its ancestors
	SubjectKey                    // the base subject (RFC 5256 §2.1)
	IsReplyKey                    // not empty if the subject marks a reply or a forwarded message
	FromKey                       // the local part of the first address, like the next two
	ToKey
	CcKey
	DisplayFromKey // the display name of the first address, or the address if it has none (RFC 5957)
	DisplayToKey
	firstTextKey // the texts of searchedFields follow, unless the header is incomplete
)

// searchedFields lists the fields whose folded SearchValues are in HeaderKeys. Those that tend to be long come last,
// because all share searchTextsMax bytes.
var searchedFields = []string{"From", "Subject", "Message-ID", "In-Reply-To", "List-Id", "Sender", "Reply-To", "To",
	"Cc", "Bcc", "References"}

const searchTextsMax = 8 << 10

// These bytes occur in no folded text, which is valid UTF-8.
const (
	valueStart  = "\xff" // precedes each value of a field
	omittedText = "\xfe" // stands for values that did not fit
)

// MessageID is the hash of a message ID. It is zero for a missing or invalid one.
type MessageID [16]byte

func hashMessageID(id string) MessageID {
	if id == "" {
		return MessageID{}
	}
	sum := sha256.Sum256([]byte(id))
	return MessageID(sum[:])
}

// NewHeaderKeys parses a header. If only its beginning is given, isComplete must be false.
func NewHeaderKeys(header []byte, isComplete bool) HeaderKeys {
	var date, ids []byte
	if sent, ok := SentDate(header); ok {
		_, offset := sent.Zone()
		date = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, uint64(sent.Unix())), uint32(offset))
	}
	own, references := parseReferences(header)
	for _, id := range slices.Insert(references, 0, own) {
		hash := hashMessageID(id)
		ids = append(ids, hash[:]...)
	}

	values := parseSortKeys(header)
	values[dateKey], values[idsKey] = string(date), string(ids)
	if isComplete {
		values = append(values, foldSearchedFields(header)...)
	}

	encoded := make([]byte, 0, 1024)
	for _, value := range values {
		encoded = append(binary.BigEndian.AppendUint16(encoded, uint16(len(value))), value...)
	}
	return HeaderKeys(encoded)
}

// foldSearchedFields returns the text of each of searchedFields.
func foldSearchedFields(header []byte) []string {
	fields := make([][]Field, len(searchedFields))
	for f := range Fields(header) {
		if i := slices.IndexFunc(searchedFields, f.HasName); i >= 0 {
			fields[i] = append(fields[i], f)
		}
	}
	texts, room := make([]string, len(fields)), searchTextsMax
	for i := range fields {
		texts[i] = foldValues(fields[i], room)
		room = max(0, room-len(texts[i]))
	}
	return texts
}

// foldValues joins the folded SearchValues of fields, or returns omittedText if they exceed sizeMax bytes.
func foldValues(fields []Field, sizeMax int) string {
	var text strings.Builder
	for _, f := range fields {
		if len(f.Value) > sizeMax {
			return omittedText
		}
		for _, value := range f.SearchValues() {
			text.WriteString(valueStart)
			text.WriteString(FoldForSearch(value))
		}
		if text.Len() > sizeMax {
			return omittedText
		}
	}
	return text.String()
}

// valueAt returns the string at a position, and whether there is one.
func (k HeaderKeys) valueAt(position KeyPosition) (string, bool) {
	for rest := string(k); len(rest) >= 2; position-- {
		end := min(2+(int(rest[0])<<8|int(rest[1])), len(rest))
		if position == 0 {
			return rest[2:end], true
		}
		rest = rest[end:]
	}
	return "", false
}

// IsComplete reports whether the keys are those of a whole header.
func (k HeaderKeys) IsComplete() bool {
	_, ok := k.valueAt(firstTextKey)
	return ok
}

// SentDate is like the function of that name.
func (k HeaderKeys) SentDate() (time.Time, bool) {
	value, _ := k.valueAt(dateKey)
	if len(value) != 12 {
		return time.Time{}, false
	}
	date := []byte(value)
	zone := time.FixedZone("", int(int32(binary.BigEndian.Uint32(date[8:]))))
	return time.Unix(int64(binary.BigEndian.Uint64(date)), 0).UTC().In(zone), true
}

// SortKey returns one of the keys by which SORT and THREAD order the message.
func (k HeaderKeys) SortKey(position KeyPosition) string {
	value, _ := k.valueAt(position)
	return value
}

// References returns the message's ID and the IDs of its ancestors, oldest first. Of a long list it returns the first
// and the most recent.
func (k HeaderKeys) References() (own MessageID, ancestors []MessageID) {
	ids, _ := k.valueAt(idsKey)
	for ids = ids[copy(own[:], ids):]; len(ids) > 0; {
		var id MessageID
		ids = ids[copy(id[:], ids):]
		ancestors = append(ancestors, id)
	}
	return own, ancestors
}

// FieldSearch searches HeaderKeys for a string in one header field.
type FieldSearch struct {
	position KeyPosition
	needle   string
}

// NewFieldSearch returns the search for a folded string. ok is false if HeaderKeys never have the field.
func NewFieldSearch(name, needle string) (s FieldSearch, ok bool) {
	i := slices.IndexFunc(searchedFields, Field{Name: []byte(name)}.HasName)
	return FieldSearch{firstTextKey + KeyPosition(i), needle}, i >= 0
}

// Match reports whether the string occurs in any folded SearchValues of the field. If isDecided is false, only the
// header can tell.
func (s FieldSearch) Match(k HeaderKeys) (found, isDecided bool) {
	text, ok := k.valueAt(s.position)
	if !ok || text == omittedText {
		return false, false
	}
	return text != "" && strings.Contains(text, s.needle), true
}
