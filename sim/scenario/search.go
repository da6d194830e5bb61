package scenario

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"granary/sim/enumerate"
)

// The names of the searches.
const (
	// Messages places one fault at every message of a write.
	Messages = "messages"
	// Orders runs every order of two requests and two faults, and LongOrders allows three faults.
	Orders     = "orders"
	LongOrders = "long-orders"
	// Random draws three requests and four faults, of which two are placed at messages.
	Random = "random"
)

// randomCases is the size of the search Random.
const randomCases = 5000

// NewSearch returns the named search for a number of replicas. It calls run to discover the messages of scenarios.
//
// Errors: the name or the number of replicas is invalid.
func NewSearch(name string, replicas int, run enumerate.RunFunc) (enumerate.Search, error) {
	if replicas < ReplicasMin || replicas > ReplicasMax {
		return enumerate.Search{}, fmt.Errorf("%d replicas: want %d to %d", replicas, ReplicasMin, ReplicasMax)
	}
	switch name {
	case Messages:
		return searchMessages(replicas, run), nil
	case Orders:
		return searchOrders(replicas, 2), nil
	case LongOrders:
		return searchOrders(replicas, 3), nil
	case Random:
		return enumerate.Search{Size: randomCases,
			Bounds: "random plans of 3 requests and 4 faults, 2 of them at messages, on any subject in any state",
			Case: func(number int, run enumerate.RunFunc) enumerate.Result {
				return runRandomPlan(rand.New(rand.NewPCG(uint64(number), uint64(replicas))), replicas, run)
			}}, nil
	}
	return enumerate.Search{}, fmt.Errorf("unknown search %q: want %s, %s, %s or %s", name, Messages, Orders,
		LongOrders, Random)
}

func (s Setup) scenario(actions ...string) enumerate.Scenario {
	return enumerate.Scenario{Setup: s.String()}.With(enumerate.Message{}, actions...)
}

// minority returns the largest set of replicas whose stores may be lost together.
func (s Setup) minority() string { return nodeNames[:s.lossesMax()] }

// messageFaults returns everything that can be placed at a message: its delay or loss, a fault of any replica, and a
// competing request.
func (s Setup) messageFaults() []enumerate.Fault {
	faults := []enumerate.Fault{{enumerate.Hold}, {enumerate.Drop}, {"wait 4s"}} // long enough for events to be sent
	targets := strings.Split(s.replicaNames(), "")
	for _, node := range targets {
		faults = append(faults, enumerate.Fault{"drain " + node})
	}
	if len(s.minority()) > 1 {
		targets = append(targets, s.minority())
	}
	for _, nodes := range targets {
		for _, verb := range []string{"restart ", "crash ", "isolate ", "wipe "} {
			faults = append(faults, enumerate.Fault{verb + nodes})
		}
		// An image differs most from the present if the key has been deleted and purged since.
		faults = append(faults,
			enumerate.Fault{"image " + nodes, heal, get + " b", remove + " b", waitPurge, "restore " + nodes})
	}
	faults = append(faults, enumerate.Fault{"image " + s.replicaNames(), rollBack})
	for _, request := range []string{put, del, s.conditionalWrite(), get} {
		faults = append(faults, enumerate.Fault{request + " b"})
	}
	return faults
}

func searchMessages(replicas int, run enumerate.RunFunc) enumerate.Search {
	var all []enumerate.Scenario
	var faults []enumerate.Fault
	writes, messages := 0, 0
	for _, subject := range subjects {
		for _, state := range states {
			if subject == Versioned && state == Purging {
				continue // its delete marker is never purged
			}
			s := Setup{Replicas: replicas, Subject: subject, State: state}
			conditional, read := s.conditionalWrite()+" a", get+" "+s.spareName()
			faults = s.messageFaults()
			for _, base := range []enumerate.Scenario{
				s.scenario(put+" a", read),
				s.scenario(conditional, read),
				s.scenario("crash "+s.lastReplica(), conditional), // the slow path
			} {
				recorded := run(base)
				all = append(all, enumerate.EveryMessage(recorded, faults)...)
				writes, messages = writes+1, messages+recorded.StepMessages
			}
		}
	}
	return enumerate.ListSearch(fmt.Sprintf("each of %d faults at each of the %d messages of %d writes", len(faults),
		messages, writes), all)
}

// orderFaults returns the faults that happen between requests, on the given nodes.
func orderFaults(nodes string) []string {
	return []string{"crash " + nodes, "isolate " + nodes, "wipe " + nodes, "restore " + nodes, "drain " + nodes[:1],
		waitPurge}
}

func searchOrders(replicas, faultsMax int) enumerate.Search {
	s := Setup{Replicas: replicas, Subject: Object, State: Purged}
	var requests []string
	for _, request := range []string{put, del, create, replace} {
		requests = append(requests, request+" a", request+" "+s.lastReplica())
	}
	faults := orderFaults(s.minority())
	return enumerate.ListSearch(fmt.Sprintf("every order of up to 2 of %d requests and up to %d of %d faults, "+
		"on a purged object", len(requests), faultsMax, len(faults)),
		enumerate.EveryOrder(s.scenario(), requests, 2, faults, faultsMax))
}

func runRandomPlan(r *rand.Rand, replicas int, run enumerate.RunFunc) enumerate.Result {
	s := Setup{Replicas: replicas, Subject: pick(r, subjects), State: pick(r, states), Monotonic: r.IntN(4) == 0}
	// At the feature level of version 0.1, an even number of replicas cannot always recover from the loss of half.
	s.Upgrading = replicas%2 == 1 && r.IntN(4) == 0

	var actions []string
	nodes := strings.Split(s.replicaNames()+s.spareName(), "")
	for range 3 {
		actions = append(actions, pick(r, append(s.requests(), put, s.conditionalWrite()))+" "+pick(r, nodes))
	}
	for range 2 {
		actions = append(actions, pick(r, orderFaults(pick(r, append(nodes[:replicas:replicas], s.minority())))))
	}
	r.Shuffle(len(actions), func(i, j int) { actions[i], actions[j] = actions[j], actions[i] })
	return enumerate.RandomPlan(r, s.scenario(actions...), s.messageFaults(), 2, run)
}

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }
