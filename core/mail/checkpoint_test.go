package mail

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// TestCheckpointListsNewestChanges exceeds recentChangesMax. The limit must displace only the oldest changes, and
// no row that was kept on purpose.
func TestCheckpointListsNewestChanges(t *testing.T) {
	now := time.Unix(1e9, 0)
	var changes []checkpointedRow
	for i := range uint64(recentChangesMax + 2) {
		stamp := stampAt(now) + i
		changes = append(changes, checkpointedRow{Key: fmt.Sprintf("%s%014x", changePrefix, stamp), Stamp: stamp})
	}
	claim := []checkpointedRow{{Key: claimKey(1, ""), Stamp: 1}}
	m := &Mailbox{
		user: &user{server: &server{config: Config{ConfirmedDate: func() time.Time { return now }}}},
		base: newCheckpoint(1, &View{}, slices.Concat(changes, claim)),
	}
	if got := m.carryOverRows(); !slices.Equal(got, slices.Concat(claim, changes[2:])) {
		t.Errorf("%d rows are listed, want the claim and the newest %d changes", len(got), recentChangesMax)
	}
}
