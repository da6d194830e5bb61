package mail

import (
	"bufio"
	"io"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// Any message survives dot-stuffing, and the command that follows it stays unread.
func TestDataReaderPreservesEveryMessage(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		pieces := rapid.SampledFrom([]string{".", "\r", "\n", "\r\n", "x", "fifteen letters"})
		message := strings.Join(rapid.SliceOf(pieces).Draw(t, "message"), "") + "\r\n"
		stuffed := strings.ReplaceAll("\r\n"+message, "\r\n.", "\r\n..")[2:]
		in := bufio.NewReaderSize(strings.NewReader(stuffed+endOfData+"QUIT"), 16)
		got, err := io.ReadAll(&dataReader{in: in, remaining: int64(len(message))})
		if rest, _ := io.ReadAll(in); err != nil || string(got) != message || string(rest) != "QUIT" {
			t.Fatalf("got %q and error %v, followed by %q", got, err, rest)
		}
	})
}
