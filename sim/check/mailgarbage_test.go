package check

import "testing"

func TestMailGarbage(t *testing.T) {
	const (
		kept     = 1
		expunged = 2
		failed   = 3
	)
	h := &MailHistory{Ops: []*MailOp{
		{Kind: MailAdd, Call: 1, Return: 2, Messages: []MailMessage{{Text: kept}, {Text: expunged}}},
		{Kind: MailExpunge, Call: 3, Return: 4, Messages: []MailMessage{{Text: expunged}}},
		{Kind: MailAdd, Call: 5, Return: Never, Messages: []MailMessage{{Text: failed}}},
	}}
	for blob, want := range map[MailBlob]ViolationKind{
		{Text: kept, Seen: true, Live: true, Stored: true}:                    "",
		{Text: kept, Seen: true, Live: true, Stored: true, Listed: true}:      MailCollected,
		{Text: kept, Seen: true, LostEntry: true, Stored: true, Listed: true}: "",
		{Text: kept, Seen: true, LostEntry: true}:                             MailCollected,
		{Text: expunged, Seen: true}:                                          "",
		{Text: expunged, Seen: true, Live: true}:                              MailCollected,
		{Text: expunged, Seen: true, Stored: true, Listed: true}:              MailLeaked,
		{Text: failed, Stored: true, Listed: true}:                            "",
		{Text: failed, Stored: true}:                                          MailLeaked,
	} {
		var got ViolationKind
		for _, v := range MailGarbage(h, []MailBlob{blob}) {
			got = v.Kind
		}
		if got != want {
			t.Errorf("%+v: got %q, want %q", blob, got, want)
		}
	}
}
