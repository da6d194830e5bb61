package imap

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"granary/core/mail"
)

func drawMessages(t *rapid.T, label string, last mail.UID) (list []mail.Message) {
	for uid := mail.UID(1); uid <= last; uid++ {
		if modSeq := rapid.Uint64Range(0, 2).Draw(t, label); modSeq > 0 {
			list = append(list, mail.Message{UID: uid, ModSeq: modSeq})
		}
	}
	return list
}

// The single pass of diffView must agree with looking up each message. In particular, a message that appears
// below a UIDNEXT already reported to the client must stay hidden.
func TestDiffViewAgreesWithLookups(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		known, now := drawMessages(t, "known", 5), drawMessages(t, "view", 8)
		b := &selectedMailbox{messages: mail.NewMessageList(known), uidNext: 6}
		v := &mail.View{Messages: mail.NewMessageList(now)}
		keepNumbers := rapid.Bool().Draw(t, "keepNumbers")
		var want viewDiff
		var messages []mail.Message
		for i, old := range known {
			switch at, found := v.Messages.Find(old.UID); {
			case found:
				if now[at].ModSeq != old.ModSeq {
					want.changed = append(want.changed, flagChange{len(messages), &old, &now[at]})
				}
				messages = append(messages, now[at])
			case keepNumbers:
				messages, want.withheld = append(messages, old), true
			default:
				want.expunged = append(want.expunged, i)
			}
		}
		for _, m := range now {
			if m.UID >= b.uidNext {
				messages, want.added = append(messages, m), true
			}
		}
		want.messages = mail.NewMessageList(messages)
		got := b.diffView(v, keepNumbers)
		if diff := cmp.Diff(want, got, cmp.AllowUnexported(viewDiff{}, flagChange{}), cmpopts.EquateEmpty(),
			cmp.Transformer("Slice", mail.MessageList.Slice), cmpopts.EquateComparable(mail.Message{})); diff != "" {
			t.Fatalf("-want +got:\n%s", diff)
		}
		if len(now) > 0 && slices.Equal(messages, now) && got.messages.At(0) != v.Messages.At(0) {
			t.Fatal("the messages were copied, though they are those of the view")
		}
	})
}

func TestPatternsAgreeWithRegularExpressions(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		pattern := rapid.StringMatching(`[ab/*%]{0,5}`).Draw(t, "pattern")
		re := regexp.MustCompile("^" + strings.NewReplacer("*", ".*", "%", "[^/]*").Replace(pattern) + "$")
		for _, name := range rapid.SliceOfN(rapid.StringMatching(`[ab/]{0,5}`), 20, 20).Draw(t, "names") {
			if got := matchPattern(pattern, name); got != re.MatchString(name) {
				t.Fatalf("matches(%q, %q) = %v", pattern, name, got)
			}
		}
	})
}

func TestNamesInUTF7(t *testing.T) {
	// The first is the example of RFC 3501; the second needs a pair of surrogates.
	for _, c := range [][2]string{
		{"~peter/mail/台北/日本語", "~peter/mail/&U,BTFw-/&ZeVnLIqe-"}, {"&📬", "&-&2D3c7A-"},
	} {
		if name, ok := decodeUTF7(c[1]); !ok || name != c[0] || encodeUTF7(c[0]) != c[1] {
			t.Errorf("%q is encoded as %q, and %q decoded as %q", c[0], encodeUTF7(c[0]), c[1], name)
		}
	}
	for _, text := range []string{"&", "&Jjo!", "&U,BTFw-&ZeVnLIqe-", "&AGE-", "&2D0-", "ä"} {
		if name, ok := decodeUTF7(text); ok {
			t.Errorf("%q was accepted, as %q", text, name)
		}
	}
}
