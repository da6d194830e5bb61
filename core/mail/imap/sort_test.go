package imap

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"

	"granary/core/mail"
	"granary/core/mail/mime"
)

// The subjects are often equal or prefixes of each other, and the dates lie on both sides of 1970.
func TestEncodedSortKeysHaveTheOrderOfTheirValues(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	drawHeader := func() mime.HeaderKeys {
		subject := ""
		for range random.IntN(4) {
			subject += []string{"a", "b", "\x00", "ж", "\U0010ffff"}[random.IntN(5)]
		}
		header := fmt.Appendf(nil, "Subject: %s\r\nDate: 1 Jan %d 00:00 +0000\r\n\r\n", subject, 1968+random.IntN(5))
		return mime.NewHeaderKeys(header, true)
	}

	m := new(mail.Message)
	subject, date := sortKeyFuncs["SUBJECT"], sortKeyFuncs["DATE"]
	for range 1000 {
		a, b := drawHeader(), drawHeader()
		bySubject := cmp.Compare(a.SortKey(mime.SubjectKey), b.SortKey(mime.SubjectKey))
		byDate := cmp.Compare(sortDate(m, a), sortDate(m, b))
		for _, c := range []struct {
			name          string
			first, second sortKeyFunc
			want          int
		}{
			{"SUBJECT REVERSE DATE", subject, reverseSortKey(date), cmp.Or(bySubject, -byDate)},
			{"REVERSE SUBJECT DATE", reverseSortKey(subject), date, cmp.Or(-bySubject, byDate)},
			{"DATE SUBJECT", date, subject, cmp.Or(byDate, bySubject)},
		} {
			encode := func(header mime.HeaderKeys) []byte { return c.second(c.first(nil, m, header), m, header) }
			if got := bytes.Compare(encode(a), encode(b)); got != c.want {
				t.Fatalf("%s: %q compares to %q as %d, want %d", c.name, a, b, got, c.want)
			}
		}
	}
}
