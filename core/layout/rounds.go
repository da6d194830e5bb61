package layout

import (
	"cmp"
	"slices"

	"granary/core/rt"
)

// ReplicaMove describes one replica that a layout migration copies.
type ReplicaMove struct {
	Partition Partition
	To        rt.NodeID // receiving node
	From      rt.NodeID // sending node; zero if all previous holders are down
	Drop      rt.NodeID // node that To replaces; zero if none
}

// TransferRounds schedules the moves from prev to next in rounds. The moves of a round run concurrently, and
// the next round starts when they finish. Within a round, no node sends or receives more than perNode
// replicas, and no partition changes more replicas than its write quorum can spare. After each round, every
// partition is on distinct nodes and spans at least as many zones and regions as in prev or in next,
// whichever is fewer. Nodes listed in down are never senders.
//
// Determinism: a pure function of its arguments.
// Cost: O(moves · rounds) in the worst case; use a larger perNode for tens of thousands of moves.
// Source: DESIGN.md, "Transfer rounds".
func TransferRounds(prev, next *Version, perNode int, down []rt.NodeID) [][]ReplicaMove {
	s := newSchedule(prev, next, perNode, down)
	var rounds [][]ReplicaMove
	for s.remaining > 0 {
		round := s.nextRound()
		if len(round) == 0 {
			rt.Break("layout: %d moves remain, but none can be scheduled", s.remaining)
		}
		rounds = append(rounds, round)
	}
	return rounds
}

// transferSchedule is the state of TransferRounds: the moves still to be scheduled and the load on each
// sender.
type transferSchedule struct {
	prev, next   *Version
	perNode      int
	perPartition int // maximum moves of one partition per round
	down         []rt.NodeID

	receivers []*receivingNode
	order     [][]ReplicaMove   // per partition: its moves, in an order that preserves zone spread
	done      []int             // per partition: number of moves already scheduled
	sent      map[rt.NodeID]int // replicas sent by each node in all rounds so far
	remaining int

	sending map[rt.NodeID]int // replicas sent by each node in the current round
}

// receivingNode is a node that receives replicas. queue lists the partitions it has yet to receive, in ascending
// order.
type receivingNode struct {
	node  rt.NodeID
	queue []Partition
}

func newSchedule(prev, next *Version, perNode int, down []rt.NodeID) *transferSchedule {
	s := &transferSchedule{
		prev:         prev,
		next:         next,
		perNode:      max(1, perNode),
		down:         down,
		perPartition: max(1, next.Params.Replicas-next.Params.WriteQuorum()),
		sent:         map[rt.NodeID]int{},
		done:         make([]int, next.Params.Partitions),
	}

	queues := map[rt.NodeID][]Partition{}
	for p := range Partition(next.Params.Partitions) {
		moves := s.orderedMoves(p)
		s.order = append(s.order, moves)
		s.remaining += len(moves)
		for _, m := range moves {
			queues[m.To] = append(queues[m.To], p)
		}
	}

	for _, r := range next.Roles {
		if queue := queues[r.Node]; len(queue) > 0 {
			s.receivers = append(s.receivers, &receivingNode{r.Node, queue})
		}
	}
	return s
}

// nextRound returns the moves of the next round, serving the receivers with the longest queues first.
func (s *transferSchedule) nextRound() []ReplicaMove {
	var round []ReplicaMove
	s.sending = map[rt.NodeID]int{}
	inRound := map[Partition]int{}
	slices.SortStableFunc(s.receivers, func(a, b *receivingNode) int {
		return cmp.Compare(len(b.queue), len(a.queue))
	})

	for _, r := range s.receivers {
		got := 0
		r.queue = slices.DeleteFunc(r.queue, func(p Partition) bool {
			ready := s.done[p] + inRound[p]
			if got == s.perNode || inRound[p] == s.perPartition || s.order[p][ready].To != r.node {
				return false
			}
			m := s.order[p][ready]
			if !s.chooseSender(&m) {
				return false
			}
			round = append(round, m)
			inRound[p]++
			got++
			return true
		})
	}

	for _, m := range round {
		s.done[m.Partition]++
	}
	s.remaining -= len(round)
	return round
}

// chooseSender sets m.From to the previous holder that has sent the fewest replicas and can still send in
// this round. It returns false if m must wait for a later round.
func (s *transferSchedule) chooseSender(m *ReplicaMove) bool {
	possible := false
	for _, node := range previousNodes(s.prev, int(m.Partition), s.next.Params.Partitions) {
		if slices.Contains(s.down, node) {
			continue
		}
		possible = true
		if s.sending[node] < s.perNode && (m.From.IsZero() || s.sent[node] < s.sent[m.From]) {
			m.From = node
		}
	}
	if m.From.IsZero() {
		return !possible
	}
	s.sending[m.From]++
	s.sent[m.From]++
	return true
}

// orderedMoves returns the moves of one partition, paired and ordered so that the partition spans enough
// zones and regions after each move. Such an order always exists, because the replica sets with that spread
// are the bases of a matroid.
func (s *transferSchedule) orderedMoves(p Partition) []ReplicaMove {
	row := slices.Clone(previousNodes(s.prev, int(p), s.next.Params.Partitions))
	final := s.next.Replicas(p)
	incoming := slices.DeleteFunc(slices.Clone(final), func(n rt.NodeID) bool {
		return slices.Contains(row, n)
	})
	var moves []ReplicaMove
	for len(incoming) > 0 {
		m := s.nextMove(row, incoming, final)
		m.Partition = p
		moves = append(moves, m)
		incoming = slices.DeleteFunc(incoming, func(n rt.NodeID) bool { return n == m.To })
		row = append(slices.DeleteFunc(row, func(n rt.NodeID) bool { return n == m.Drop }), m.To)
	}
	return moves
}

// nextMove returns a move that adds one of the incoming nodes to row. If row is already full, the move also
// drops a node that is not in final.
func (s *transferSchedule) nextMove(row, incoming, final []rt.NodeID) ReplicaMove {
	if len(row) < len(final) {
		return ReplicaMove{To: incoming[0]}
	}
	zones, regions := s.countDomains(row, rt.NodeID{})
	finalZones, finalRegions := s.countDomains(final, rt.NodeID{})
	zones, regions = min(zones, finalZones), min(regions, finalRegions)
	for _, to := range incoming {
		for _, drop := range row {
			if slices.Contains(final, drop) {
				continue
			}
			if z, r := s.countDomains(append(slices.Clip(row), to), drop); z >= zones && r >= regions {
				return ReplicaMove{To: to, Drop: drop}
			}
		}
	}

	// Reached only if next has fewer replicas than prev. The surplus nodes are dropped at the end.
	return ReplicaMove{To: incoming[0]}
}

// countDomains counts the zones and regions of row, ignoring the node without. A node that has no role in
// next is counted in the zone it had in prev.
func (s *transferSchedule) countDomains(row []rt.NodeID, without rt.NodeID) (zones, regions int) {
	var roles []Role
	for _, node := range row {
		role, ok := s.next.Role(node)
		if !ok {
			role, _ = s.prev.Role(node)
		}
		role.Capacity = 1 // domainNames counts only storage nodes
		if node != without {
			roles = append(roles, role)
		}
	}
	z, r := domainNames(roles)
	return len(z), len(r)
}
