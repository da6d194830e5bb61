//go:build linux

package compare

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"granary/bench/mail/client"
	"granary/core/mail/mime"
)

// question is an item of FETCH, or a key of SEARCH, with granary's answer.
type question struct{ item, ours string }

// found is the answer to a search that finds the message.
const found = "found"

// questions returns all that is compared for a message.
func questions(message []byte) []question {
	root := mime.Parse(message)
	header, names := message[:root.Body], []string{"subject", "TO", "Content-Type"}
	list := []question{
		{"ENVELOPE", quoteAll(string(mime.AppendEnvelope(nil, header)))},
		{"BODY", quoteAll(string(root.AppendStructure(nil, mime.Format{})))},
		{"BODYSTRUCTURE", quoteAll(string(root.AppendStructure(nil, mime.Format{Extended: true})))},
		{"BODY.PEEK[HEADER.FIELDS (subject TO Content-Type)]",
			string(mime.AppendFields(nil, header, names, false))},
		{"BODY.PEEK[HEADER.FIELDS.NOT (subject TO Content-Type)]",
			string(mime.AppendFields(nil, header, names, true))},
		{"PREVIEW", mime.Preview(message, root)},
	}
	if date, ok := mime.SentDate(header); ok {
		list = append(list, question{"SENTON " + date.Format("2-Jan-2006"), found})
	}
	return append(list, sections(message, root, nil)...)
}

var specifiers = []string{mime.Whole: "", mime.Header: "HEADER", mime.Text: "TEXT", mime.MIME: "MIME"}

// sections asks for the sections of a path and of those below it, and for the first ones that do not exist.
func sections(message []byte, root *mime.Part, path []int) []question {
	var list []question
	numbers := strings.ReplaceAll(strings.Trim(fmt.Sprint(path), "[]"), " ", ".")
	for s, name := range specifiers {
		offset, n, _ := root.Section(path, mime.Specifier(s))
		section := message[offset : offset+n]
		if name != "MIME" || len(path) > 0 {
			item := "BODY.PEEK[" + strings.Trim(numbers+"."+name, ".") + "]"
			list = append(list, question{item, string(section)})
		}
	}
	for i, more := 1, root.Find(path) != nil; more; i++ {
		below := append(slices.Clone(path), i)
		list, more = append(list, sections(message, root, below)...), root.Find(below) != nil
	}
	return list
}

// ask returns Dovecot's answer for the last message: a list with quoted strings only, a string without its
// quotes.
func (q question) ask(session *client.IMAP) (string, error) {
	if strings.HasPrefix(q.item, "SENTON") {
		answer, err := session.Do("SEARCH * %s", q.item)
		if strings.Contains(answer, "* SEARCH ") {
			answer = found
		}
		return answer, err
	}
	answer, err := session.Do("FETCH * (%s)", q.item)
	_, value, _ := strings.Cut(answer, " FETCH (")
	if strings.Contains(q.item, "]") {
		_, value, _ = strings.Cut(value, "]")
	}
	_, value, _ = strings.Cut(strings.TrimSuffix(value, ")\r\n"), " ")
	switch {
	case value == "NIL":
		value = ""
	case strings.HasPrefix(value, `"`):
		value = strings.NewReplacer(`\"`, `"`, `\\`, `\`).Replace(value[1 : len(value)-1])
	case strings.HasPrefix(value, "("):
		value = quoteAll(value)
	default:
		_, value, _ = strings.Cut(value, "}\r\n")
	}
	return value, err
}

var literal = regexp.MustCompile(`\{(\d+)\}\r\n`)

// quoteAll replaces the literals of a list by quoted strings. To a client they are the same.
func quoteAll(list string) string {
	at := literal.FindStringSubmatchIndex(list)
	if at == nil {
		return list
	}
	size, _ := strconv.Atoi(list[at[2]:at[3]]) // digits
	text := strings.NewReplacer(`"`, `\"`, `\`, `\\`).Replace(list[at[1] : at[1]+size])
	return list[:at[0]] + `"` + text + `"` + quoteAll(list[at[1]+size:])
}
