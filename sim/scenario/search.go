package scenario

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"granary/sim/internal/enumerate"
)

// The names of the searches.
const (
	// Messages places one fault at every message of a conditional write.
	Messages = "messages"
	// MoreMessages does the same for plain writes, single versions, partly purged keys and a stalled replica.
	MoreMessages = "more-messages"
	// Orders runs every order of two requests and two faults, and LongOrders allows three faults.
	Orders     = "orders"
	LongOrders = "long-orders"
	// Random draws up to three requests and four faults, of which two are placed at messages.
	Random = "random"
	// Stress draws races on many keys at once, under random losses and delays of messages, and several faults.
	Stress = "stress"
	// Generated places one fault at every message of a request, in a short list from the reference model's generator.
	Generated = "generated"
)

// The searches and the numbers of replicas of "make explore".
var (
	DefaultSearches = []string{Messages, MoreMessages, Orders, Random, Stress}
	DefaultReplicas = []int{2, 3, 4}
)

// randomCases is the size of the search Random.
const randomCases = 5000

// NewSearch returns a search that interleaves the named searches for each number of replicas. It calls run to discover
// the messages of scenarios.
//
// Errors: a name or a number of replicas is invalid.
func NewSearch(names []string, replicas []int, run enumerate.RunFunc) (enumerate.Search, error) {
	var all []enumerate.Search
	for _, name := range names {
		for _, n := range replicas {
			s, err := newNamedSearch(name, n, run)
			if err != nil {
				return s, err
			}
			s.Bounds = fmt.Sprintf("%s, %d replicas: %d cases: %s", name, n, s.Size, s.Bounds)
			all = append(all, s)
		}
	}
	return enumerate.Interleave(all), nil
}

func newNamedSearch(name string, replicas int, run enumerate.RunFunc) (enumerate.Search, error) {
	if replicas < ReplicasMin || replicas > ReplicasMax {
		return enumerate.Search{}, fmt.Errorf("%d replicas: want %d to %d", replicas, ReplicasMin, ReplicasMax)
	}
	switch name {
	case Messages, MoreMessages:
		return searchMessages(name, replicas, run), nil
	case Orders:
		return searchOrders(replicas, 2), nil
	case LongOrders:
		return searchOrders(replicas, 3), nil
	case Random:
		return enumerate.Search{
			Size:   randomCases,
			Bounds: "random plans of up to 3 requests and 4 faults, 2 of them at messages",
			Case: func(number int, run enumerate.RunFunc) enumerate.Result {
				return runRandomPlan(rand.New(rand.NewPCG(uint64(number), uint64(replicas))), replicas, run)
			},
		}, nil
	case Generated:
		return searchGenerated(replicas), nil
	case Stress:
		return enumerate.Search{
			Size: stressCases,
			Bounds: fmt.Sprintf("up to %d random races on each of up to %d keys, with noise and faults", noiseRounds,
				stressKeys),
			Case: func(number int, run enumerate.RunFunc) enumerate.Result {
				return run(drawStressCase(uint64(number), replicas))
			},
		}, nil
	}
	return enumerate.Search{}, fmt.Errorf("unknown search %q: want %s, %s or %s", name,
		strings.Join(DefaultSearches, ", "), LongOrders, Generated)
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
		if s.Subject == Locked {
			faults = append(faults, enumerate.Fault{"lag " + node})
		}
	}
	if len(s.minority()) > 1 {
		targets = append(targets, s.minority())
	}
	for _, nodes := range targets {
		for _, verb := range []string{"restart ", "crash ", "isolate ", "wipe ", "restore "} {
			faults = append(faults, enumerate.Fault{verb + nodes})
		}

		// An image differs most from the present if the key has been deleted and purged since. The restored node
		// resolves its pending writes before it copies the others, unless an outage makes both fall due together.
		old := enumerate.Fault{"image " + nodes, heal, get + " b", remove + " b", waitPurge, "restore " + nodes}
		faults = append(faults, old, append(slices.Clip(old), "isolate "+nodes))
	}
	faults = append(faults, enumerate.Fault{"image " + s.replicaNames(), rollBack})
	for _, request := range []string{put, del, s.conditionalWrite(), get} {
		faults = append(faults, enumerate.Fault{request + " b"})
	}
	return faults
}

// writes returns the scenarios of a setup at whose messages the search Messages or MoreMessages places its faults.
func (s Setup) writes(search string) []enumerate.Scenario {
	conditional, read := s.conditionalWrite()+" a", get+" "+s.spareName()
	basic := []enumerate.Scenario{
		s.scenario(conditional, read),
		s.scenario("crash "+s.lastReplica(), conditional, read), // the slow path
	}
	more := []enumerate.Scenario{s.scenario(put+" a", read)}
	if s.State == Live || s.State == Expired {
		more = append(more, s.scenario("stall "+s.lastReplica(), conditional))
	}
	if s.listsVersions() || s.State == Purging {
		basic, more = nil, append(more, basic...)
	}

	if search == Messages {
		return basic
	}
	return more
}

// rankCase orders the cases of a search of messages, from 0 to 3. A fault at a read is least likely to matter. The
// search Messages already samples all faults, so MoreMessages begins with the cases that depend most on the subject and
// its state: races of two conditional writes without a fault, and clocks that disagree on the end of a retention.
func (s Setup) rankCase(search string, c enumerate.Scenario) int {
	i := slices.IndexFunc(c.Steps, enumerate.Step.IsPlaced)
	if i < 0 {
		return 2
	}
	startsWith := func(step int, verb string) bool { return strings.HasPrefix(c.Steps[step].Action, verb+" ") }
	switch {
	case c.Steps[i].At.Method == readMethod:
		return 3
	case search == MoreMessages && startsWith(0, s.conditionalWrite()) && startsWith(i, s.conditionalWrite()):
		return 0
	case s.State == Expired && startsWith(i, "lag"):
		return 1
	}
	return 2
}

func searchMessages(name string, replicas int, run enumerate.RunFunc) enumerate.Search {
	var byRank [4][]enumerate.Scenario
	writes := 0
	messages := 0
	faultsMax := 0
	for _, subject := range subjects {
		for _, state := range subject.states() {
			s := Setup{Replicas: replicas, Subject: subject, State: state}
			for _, base := range s.writes(name) {
				recorded, faults := run(base), s.messageFaults()
				for _, c := range enumerate.EveryMessage(recorded, faults) {
					rank := s.rankCase(name, c)
					byRank[rank] = append(byRank[rank], c)
				}
				writes = writes + 1
				messages = messages + recorded.StepMessages
				faultsMax = max(faultsMax, len(faults))
			}
		}
	}
	return enumerate.ListSearch(fmt.Sprintf("each of up to %d faults at each of the %d messages of %d writes",
		faultsMax, messages, writes), byRank[:]...)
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

	// The parts of a case interact most if two nodes send requests under all its faults, so those cases come first.
	var first, others []enumerate.Scenario
	for _, c := range enumerate.EveryOrder(s.scenario(), requests, 2, faults, faultsMax) {
		if len(c.Steps) == faultsMax+2 && areRequestsOfTwoNodes(c.Steps[faultsMax:], requests) {
			first = append(first, c)
		} else {
			others = append(others, c)
		}
	}
	return enumerate.ListSearch(fmt.Sprintf("every order of up to 2 of %d requests and up to %d of %d faults, "+
		"on a purged object", len(requests), faultsMax, len(faults)), first, others)
}

func areRequestsOfTwoNodes(pair []enumerate.Step, requests []string) bool {
	x, y := pair[0].Action, pair[1].Action
	return slices.Contains(requests, x) && slices.Contains(requests, y) && x[len(x)-1] != y[len(y)-1]
}

func runRandomPlan(r *rand.Rand, replicas int, run enumerate.RunFunc) enumerate.Result {
	s := Setup{Replicas: replicas, Subject: pick(r, subjects), ReadAfterWrite: r.IntN(6) == 0}
	s.State = pick(r, s.Subject.states())

	var actions []string
	nodes := strings.Split(s.replicaNames()+s.spareName(), "")
	for range 2 {
		target := pick(r, append(nodes[:replicas:replicas], s.minority()))
		actions = append(actions, pick(r, append(orderFaults(target), "stall "+target, "lag "+target)))
		nodes = append(nodes, target[:1]) // requests prefer the nodes that have had a fault
	}
	for range r.IntN(3) {
		actions = append(actions, pick(r, append(s.requests(), put, s.conditionalWrite()))+" "+pick(r, nodes))
	}
	r.Shuffle(len(actions), func(i, j int) { actions[i], actions[j] = actions[j], actions[i] })

	// The last request meets the effects of both faults.
	actions = append(actions, pick(r, []string{s.conditionalWrite(), pick(r, s.requests())})+" "+pick(r, nodes))
	return enumerate.RandomPlan(r, s.scenario(actions...), s.messageFaults(), 2, run)
}

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }
