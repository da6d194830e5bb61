package campaign

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"granary/sim/fault"
)

// RareStates lists the env.Sometimes states that the seeds in sim/seeds must reach. It reveals a change that
// disables a fault or makes a protocol step unreachable.
var RareStates = []string{
	"a batch was divided for congested replicas",
	"a block's lanes failed it",
	"a cluster reconnected at new addresses",
	"a cluster was rebuilt from one node",
	"a coordinator pulled the row that had superseded its write",
	"a failed upload was released",
	"a fragile code was proposed",
	"a full node was emptied",
	"a gateway was stopped for good",
	"a node yielded to one with more quorums",
	"a recreated bucket was read behind a broken link",
	"a layout was applied under faults",
	"a look-up found references without an owner",
	"a peer reported a pause",
	"a layout was closed in parts",
	"a layout was closed without a node",
	"a lost store synced while a layout changed",
	"a reference overtook its block without faults",
	"a replica answered superseded",
	"a replica answered too old",
	"a replaced version was reclaimed",
	"a retention ended",
	"a row went that is gone elsewhere",
	"a store was set back",
	"a GC round waits for a replica that is away",
	"a webhook mirrored a bucket with versions",
	"a write read the timestamps first",
	"an old tombstone was left out",
	"an overtaken version was checked",
	"a row was there before its coordinator knew that it may be",
	"anti-entropy after a hint",
	"anti-entropy brought a row",
	"anti-entropy sent a row",
	"block fetched in pieces",
	"block read hedged",
	"block sent in pieces",
	"cluster document merged",
	"the only node with an open port was replaced",
	"tombstones went",
	"disk: dead",
	"disk: failed sync",
	"disk: full",
	"disk: misdirected write",
	"disk: unreadable sector",
	"fence refused a write",
	"guessed block was right",
	"in sync with parts of a layout",
	"k2v notification lost",
	"k2v poll woken",
	"k2v write tried at another replica",
	"k2v write was there already",
	"kv: several updates in one commit",
	"lifecycle rules had objects to expire",
	"listing took a second round",
	"a listing skipped dead rows by digest",
	"a range read skipped dead rows by digest",
	"a truncated page was empty",
	"replicas disagreed on a run of dead rows",
	"a replica confirmed the coordinator's page",
	"a replica confirmed the coordinator's rows",
	"lost store waits before it syncs",
	"monotonic read met a newer write",
	"monotonic read wrote back",
	"read fence refused a request",
	"read repair",
	"reference needed a body",
	"replica delivered a damaged block",
	"replica was not in sync",
	"rows taken over for a layout",
	"rpc: a call moves to a new connection",
	"stored block found damaged before a write",
	"surplus rows dropped",
	"write planned again with a newer layout",
	"write retried with a higher stamp",
}

// MailRareStates is the counterpart of RareStates for mail plans. It omits states that too few seeds reach.
var MailRareStates = []string{
	"a conditional change of flags was refused",
	"a mail server crashed at a request",
	"a poll of a mail server was refused",
	"a poll showed deletions without their checkpoint",
	"a request of a mail server was executed again",
	"mail UIDs skipped",
	"mail aborted claim repeated",
	"mail blob not ready for its claim",
	"mail blob swept",
	"mail checkpoint swept",
	"mail checkpoints collided",
	"mail claim aborted",
	"mail claims collided",
	"mail format raised",
	"mail late change repeated",
	"mail late message filed again",
	"mail marker expired",
	"mail renumbering aborted",
}

// requiredStates returns the rare states that the campaign must reach.
func (s *Summary) requiredStates() []string {
	if s.Topic != "" {
		return findTopic(s.Topic).rareStates
	}
	if s.Mail {
		return MailRareStates
	}
	return RareStates
}

// FormatRareStates formats the number of seeds that reached each rare state, including required states that no seed
// reached.
func (s *Summary) FormatRareStates() string {
	var b strings.Builder
	names := append(slices.Sorted(maps.Keys(s.Sometimes)), s.requiredStates()...)
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		fmt.Fprintf(&b, "  %6d  %s\n", s.Sometimes[name], name)
	}
	return b.String()
}

// faultGoalName returns the name, such as "fault crash", under which a fault kind is listed among the states
// that a campaign must reach.
func faultGoalName(k fault.Kind) string { return "fault " + string(k) }

// UnreachedGoals lists the states in RareStates that no seed reached and the fault kinds that never occurred. For a
// campaign with mail or a topic, it lists only the unreached states of that campaign's own list.
func (s *Summary) UnreachedGoals() (names []string) {
	for _, f := range append(fault.Kinds(), fault.Extras()...) {
		isRequired := !s.Mail && s.Topic == "" && f.Kind != fault.ReadErrors // that is a goal of the model topic
		if isRequired && s.Faults[f.Kind] == 0 {
			names = append(names, faultGoalName(f.Kind))
		}
	}
	for _, name := range s.requiredStates() {
		if s.Sometimes[name] == 0 {
			names = append(names, name)
		}
	}
	return names
}
