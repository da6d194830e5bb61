package outage

import (
	"fmt"

	"granary/core/lib/phrase"
	"granary/core/rt"
)

// namesMax is the number of zones or nodes that a message lists by name.
const namesMax = 3

// Text returns a one-line summary that completes the phrase "survives the loss of", such as "any node;
// without zone paris, everything stops". name returns a node's display name.
func (t FaultTolerance) Text(name func(rt.NodeID) string) string {
	text, level := string(t.Survives()), "zone"
	if !t.Now.IsZero() {
		return text + "; stopped now: " + t.Now.Text(t.Partitions)
	}
	if t.Survives() == Nothing {
		level = "node"
	}

	var effects []string
	names := map[string][]string{}
	for _, l := range t.Losses {
		subject := string(l.Zone)
		if !l.Node.IsZero() {
			subject = name(l.Node)
		}
		if l.Node.IsZero() != (level == "zone") {
			continue
		}
		effect := l.Stops.Text(t.Partitions)
		if len(names[effect]) == 0 {
			effects = append(effects, effect)
		}
		names[effect] = append(names[effect], subject)
	}

	for _, effect := range effects {
		verb := "stop"
		if effect == everything {
			verb = "stops"
		}
		text += fmt.Sprintf("; without %s %s, %s %s", level, joinAlternatives(names[effect]), effect, verb)
	}
	return text
}

// everything describes an outage that affects all requests.
const everything = "everything"

// Text describes the failing requests in a cluster with the given number of partitions, such as "some reads
// and writes".
func (r FailedRequests) Text(partitions int) string {
	if r == (FailedRequests{partitions, partitions, true}) {
		return everything
	}
	var list []string
	for _, k := range []struct {
		partitions int
		what       string
	}{{r.Reads, "reads"}, {r.Writes, "writes"}} {
		switch k.partitions {
		case 0:
		case partitions:
			list = append(list, k.what)
		default:
			list = append(list, "some "+k.what)
		}
	}

	if r.Changes {
		list = append(list, "changes of buckets and keys")
	}
	return phrase.JoinList(list, " and ")
}

// joinAlternatives joins names with "or", abbreviating a long list to the first namesMax.
func joinAlternatives(names []string) string {
	if more := len(names) - namesMax; more > 1 {
		names = append(names[:namesMax:namesMax], fmt.Sprintf("%d others", more))
	}
	return phrase.JoinList(names, " or ")
}
