package cli

import (
	"io"
	"strings"
	"testing"
	"time"
)

// TestTimeFlags checks each kind of flag that takes a time.
func TestTimeFlags(t *testing.T) {
	parse := func(command string) (g commandGrammar, err error) {
		_, err = g.newParser(Invocation{Out: io.Discard, Err: io.Discard}).Parse(strings.Fields(command))
		return g, err
	}
	if g, err := parse("node restart --wait 1d"); err != nil || g.Node.Restart.Wait != 24*time.Hour {
		t.Errorf("--wait 1d: %v, %v", g.Node.Restart.Wait, err)
	}
	if g, err := parse("object-lock limit 2w"); err != nil || g.ObjectLock.Limit.Days != 14 {
		t.Errorf("limit 2w: %v, %v", g.ObjectLock.Limit.Days, err)
	}
	date := time.Now().UTC().AddDate(0, 0, 10).Format(time.DateOnly)
	g, err := parse("key create --expires " + date)
	if days := g.Key.Create.Expires.Seconds() / 86400; err != nil || days < 8 || days > 10 {
		t.Errorf("--expires %s: %d days, %v", date, days, err)
	}
	for _, command := range []string{"key create --expires 2020-01-01", "key create --expires 1500ms",
		"bucket lifecycle b --expire 36h"} {
		if _, err := parse(command); err == nil {
			t.Errorf("granary %s is accepted", command)
		}
	}
}
