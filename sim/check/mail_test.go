package check

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// mailStory reads operations, one after another, divided by semicolons. An operation is its kind, its mailbox
// (one letter), and any of these words:
//
//	3=7, 3=7:seen   a message with UID 3 and text 7, and its flag
//	+seen, -seen    a flag that is set or cleared
//	?               no acknowledgement
//	overlaps        it is called before the previous operation returns
//	stale, final, if, session, slow, format1
//	next/4, validity/2, box/2, modseq/5, topic/club, to/B
//
// The mailboxes INBOX, Junk and Archive are written in full, and a delivery that rules file has the mailbox "-".
func mailStory(t *testing.T, story string) *MailHistory {
	h := &MailHistory{}
	for i, line := range strings.Split(story, ";") {
		words := strings.Fields(line)
		op := &MailOp{
			Kind:     MailKind(words[0]),
			Name:     words[1],
			Box:      uint64(words[1][0]),
			Validity: 1,
			Call:     int64(10*i + 10),
			Return:   int64(10*i + 15),
			Fresh:    true,
		}
		if op.Kind == MailDelete || op.Kind == MailRename || op.Name == "-" {
			op.Box, op.Validity = 0, 0
		}
		for _, word := range words[2:] {
			if err := op.readWord(word); err != nil {
				t.Fatalf("%q: %v", word, err)
			}
		}
		for _, m := range op.Messages {
			if !strings.Contains(line, "next/") {
				op.UIDNext = max(op.UIDNext, m.UID+1)
			}
		}
		h.Ops = append(h.Ops, op)
	}
	return h
}

func (op *MailOp) readWord(word string) (err error) {
	name, value, _ := strings.Cut(word, "/")
	numbers := map[string]any{
		"next":     &op.UIDNext,
		"validity": &op.Validity,
		"box":      &op.Box,
		"modseq":   &op.ModSeq,
	}
	switch {
	case numbers[name] != nil:
		_, err = fmt.Sscan(value, numbers[name])
	case name == "topic":
		op.Topic = value
	case name == "to":
		op.To = value
	case word == "slow":
		op.Duration = mailOnTime
	case word == "format1":
		op.Format1 = true
	case word == "?":
		op.Return = Never
	case word == "overlaps":
		op.Call -= 7
	case word == "stale":
		op.Fresh = false
	case word == "final":
		op.Final = true
	case word == "if":
		op.Conditional = true
	case word == "session":
		op.Session = 1
	case word[0] == '+':
		op.Set = append(op.Set, word[1:])
	case word[0] == '-':
		op.Clear = append(op.Clear, word[1:])
	default:
		var m MailMessage
		word, m.Flags, _ = strings.Cut(word, ":")
		_, err = fmt.Sscanf(word, "%d=%d", &m.UID, &m.Text)
		op.Messages = append(op.Messages, m)
	}
	return err
}

// TestMail has, for each rule, histories that break it, and similar ones that do not.
func TestMail(t *testing.T) {
	for _, c := range []struct {
		want  ViolationKind
		story string
	}{
		{want: "", story: "add A 1=7; view A 1=7 final"},
		{want: MailLost, story: "add A 1=7; view A final"},
		{want: "", story: "add A 0=7 ?; view A final"},
		{want: "", story: "add A 0=7 ?; view A; view A 2=7 final"},
		{want: MailLost, story: "add A 1=7; view A; view A 1=7 final"},
		{want: "", story: "add A 1=7; view A stale; view A 1=7 final"},
		{want: "", story: "add A 1=7; view A overlaps; view A 1=7 final"},
		{want: "", story: "add A 1=7; expunge A 1=7 ?; view A final"},
		{want: MailLost, story: "add A 1=7; add A 2=7; expunge A 1=7; expunge A 1=7; view A final"},
		{want: "", story: "add A 1=7; move A 1=7 ?; add B 0=7 ?; view A final; view B 1=7 final"},
		{want: MailLost, story: "add A 1=7; move A 1=7 ?; add B 0=7 ?; view A final; view B final"},
		{want: "", story: "add A 1=7; empty A to/B; view A final; view B 1=7 final"},
		{want: MailLost, story: "empty A to/B; add A 1=7; view A final; view B 1=7 final"},
		{want: "", story: "add A 1=7; delete A"},
		{want: MailLost, story: "add A 1=7; add B 1=8; delete A; view B final"},
		{want: MailLost, story: "add A; add B; delete A"},
		{want: MailLost, story: "add A 1=7; expunge A 1=7; restore -; view A final"},
		{want: "", story: "add A 1=7; expunge A 1=7; restore - overlaps; view A final"},
		{want: "", story: "add A 1=7; expunge A 1=7; restore -; view A 2=7 final"},

		{want: MailGhost, story: "view A 1=7 final"},
		{want: MailGhost, story: "add A 1=7; expunge A 1=7; view A 1=7 final"},
		{want: "", story: "add A 1=7; expunge A 1=7; view A 1=7 stale; view A final"},

		{want: MailDuplicated, story: "add A 1=7; view A 1=7 2=7 final"},
		{want: MailDuplicated, story: "add A 1=7 format1; view A 1=7; view A 2=7 3=7 stale final"},
		{want: MailDuplicated, story: "add A 1=7; view A 1=7 final; view B 1=7 final"},
		{want: "", story: "add A 1=7; add A 2=7; view A 1=7 2=7 final"},
		{want: MailDuplicated, story: "add A 1=7; view A 1=7 2=7; add A 0=7; view A 1=7 2=7 final"},
		{want: MailDuplicated, story: "add A 1=7; expunge A 1=7; view A next/2; view A 2=7 final"},
		{want: MailDuplicated, story: "add A 1=7; add B 1=7; move A 1=7; view A 2=7 final; view B 1=7 final"},
		{want: "", story: "add A 1=7; expunge A 1=7 ?; view A 2=7 final"},
		{want: "", story: "add A 1=7; expunge A 1=7; view A 2=7 stale; view A final"},
		{want: "", story: "add A 1=7; add A 2=7; expunge A 1=7; expunge A 1=7; view A 2=7 final"},
		{want: MailDuplicated, story: "add A 1=7; restore -; expunge A 1=7; view A 2=7 final"},
		{want: MailDuplicated, story: "add A 1=7; expunge A 1=7; restore -; view A 2=7 3=7 final"},
		{want: MailDuplicated, story: "add A 1=7 slow format1; view A 2=7 3=7 final"},
		{want: MailDuplicated, story: "add A 0=7 ?; view A 2=7 3=7 final"},
		{want: MailDuplicated, story: "add A 1=7 slow; expunge A 1=7; view A 2=7 final"},
		{want: "", story: "add A 1=7 slow format1; expunge A 1=7; view A 2=7 final"},
		{want: "", story: "add A 1=7 format1; view A next/3 stale; expunge A 1=7; view A 3=7 final"},
		{want: MailDuplicated, story: "add A 1=7 format1; expunge A 1=7; view A 2=7 final"},

		{want: MailRenumbered, story: "add A 1=7; view A 5=7 final"},
		{want: "", story: "add A 1=7 format1; view A 5=7 final"},
		{want: MailRenumbered, story: "add B 1=7 format1; add A 1=7; view A 5=7 final; view B 1=7 final"},
		{want: MailRenumbered, story: "add A 0=7 ?; view A next/3; view A 1=7 next/3 final"},
		{want: MailRenumbered, story: "add A 0=7 ?; view A 1=7; view A next/2 final"},
		{want: "", story: "add A 0=7 0=8 ?; view A 1=7; view A next/2 final"}, // reverted

		{want: MailUIDReused, story: "add A 1=7 ?; add A 0=8 ?; view A 1=8 final"},
		{want: "", story: "add A 1=7; add B 1=8; view A 1=7 final; view B 1=8 final"},

		{want: MailBelowUIDNext, story: "view A next/5; add A 4=7 format1; view A 4=7 final"},
		{want: "", story: "view A next/5; add A 4=7 overlaps format1; view A 4=7 final"},
		{want: MailBelowUIDNext, story: "add A 4=7; view A 4=7 next/4 final"},
		{want: MailBelowUIDNext, story: "view A modseq/5 session; view A modseq/4 session final"},
		{want: MailBelowUIDNext, story: "add A 1=7; view A 1=7 final; cache A final"},

		{want: MailValidity, story: "view A; view A validity/2 final"},
		{want: "", story: "view A; delete A; view A box/2 validity/2 final"},
		{want: MailValidity, story: "view A; delete A; view A box/2 final"},

		{want: MailDiffers, story: "add A 0=7 ? format1; view A 1=7 final; view A next/2 final"},
		{want: MailDiffers, story: "view A modseq/5 final; view A modseq/6 final"},
		{want: MailStale, story: "add A 1=7:seen; view A 1=7:seen final; cache A 1=7 final"},
		{want: MailStale, story: "add A 1=7; expunge A 1=7; view A final; cache A 1=7 final"},

		{want: MailFlags, story: "add A 1=7; view A 1=7:seen final"},
		{want: MailFlags, story: "add A 1=7:seen; view A 1=7 final"},
		{want: MailFlags, story: "add A 1=7; store A 1=7 +seen stale; view A 1=7 final"},
		{want: "", story: "add A 1=7; store A 1=7 +seen ?; view A 1=7; view A 1=7:seen final"},
		{want: MailFlags, story: "add A 1=7; store A 1=7 +seen; store A 1=7 -seen; view A 1=7:seen final"},
		{want: "", story: "add A 1=7; store A 1=7 +seen; store A 1=7 -seen overlaps; view A 1=7:seen final"},
		{want: "", story: "add A 1=7; store A 1=7 +seen; store A 1=7 -seen stale; view A 1=7:seen final"},
		{want: MailFlags, story: "add A 1=7; store A 1=7 +seen if; store A 1=7 +seen if; view A 1=7:seen final"},
		{want: "", story: "add A 1=7; store A 1=7 +seen if ?; store A 1=7 +seen if; view A 1=7:seen final"},

		{want: "", story: "add - 0=7 topic/spam; view Junk 1=7 final"},
		{want: MailMisfiled, story: "add - 0=7 topic/spam; view INBOX 1=7 final"},
		{want: MailLost, story: "add - 0=7 topic/spam; view Junk final"},
		{want: "", story: "add - 0=7 topic/club; view INBOX 1=7 final"},
		{want: MailMisfiled, story: "add - 0=7 topic/club; view Archive 1=7 final"},
		{
			want:  "",
			story: "add - 0=7 topic/club; add Archive 1=7; view INBOX 1=7 final; view Archive 1=7 final", // a copy
		},
		{want: "", story: "rule Archive topic/club; add - 0=7 topic/club; view Archive 1=7 final"},
		{want: MailMisfiled, story: "rule Archive topic/school; add - 0=7 topic/club; view Archive 1=7 final"},
		{want: MailMisfiled, story: "add - 0=7 topic/club; rule Archive topic/club; view Archive 1=7 final"},
		{
			want:  MailMisfiled,
			story: "rule Archive topic/club; add - 0=7 topic/club; view INBOX 1=7 final; view Archive final",
		},
		{want: "", story: "rule Archive topic/club ?; add - 0=7 topic/club; view INBOX 1=7 final; view Archive final"},
		{
			want:  MailMisfiled,
			story: "rule Archive topic/club ?; add - 0=7 topic/club; view INBOX 1=7 final; view Archive 1=7 final",
		},
		{want: "", story: "rule B topic/club; add - 0=7 topic/club; delete B; view INBOX final"},
		{want: MailLost, story: "rule B topic/club; delete B; add - 0=7 topic/club; view INBOX final"},
	} {
		var got []ViolationKind
		for _, v := range Mail(mailStory(t, c.story)) {
			got = append(got, v.Kind)
		}
		if got = slices.Compact(got); (c.want == "" && got != nil) ||
			(c.want != "" && !slices.Equal(got, []ViolationKind{c.want})) {
			t.Errorf("%s: %q, want %q", c.story, got, c.want)
		}
	}
}
