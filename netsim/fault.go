package netsim

import (
	"fmt"
	"slices"
	"time"
)

// Fault methods take node names, zone names or AnyNode. They apply to packets sent afterwards, so packets in
// flight still arrive. Packets from a node to itself are never affected.

// Degradation is the extra delay, jitter and loss that Degrade adds to a path. The zero value adds none.
type Degradation struct {
	Delay  time.Duration // at most DelayMax
	Jitter time.Duration // at most Delay
	Loss   LossRate      // added to the path's own loss rate
}

// faultRule is an active network fault. A ruleIsolate matches packets for which exactly one endpoint matches from.
type faultRule struct {
	kind     faultRuleKind
	from, to string
	extra    Degradation
	mtu      int // in bytes; only for ruleLimitMTU
}

type faultRuleKind uint8

const (
	ruleCut faultRuleKind = iota
	ruleIsolate
	ruleDegrade
	ruleLimitMTU
)

// Cut drops all packets between a and b, in both directions. Passing the same zone twice separates that
// zone's nodes from each other. Cut is idempotent. Errors: ErrUnknownName.
func (m *Model) Cut(a, b string) error {
	if err := m.CutOneWay(a, b); err != nil {
		return err
	}
	return m.CutOneWay(b, a)
}

// CutOneWay drops all packets from one node or zone to another, but not in the reverse direction. Errors:
// ErrUnknownName.
func (m *Model) CutOneWay(from, to string) error {
	return m.addRule(faultRule{kind: ruleCut, from: from, to: to})
}

// Heal undoes Cut and CutOneWay for the same two names, in both directions. Overlapping cuts made with other
// names remain. Errors: ErrUnknownName.
func (m *Model) Heal(a, b string) error {
	if err := m.HealOneWay(a, b); err != nil {
		return err
	}
	return m.HealOneWay(b, a)
}

// HealOneWay undoes CutOneWay. Errors: ErrUnknownName.
func (m *Model) HealOneWay(from, to string) error {
	return m.removeRule(faultRule{kind: ruleCut, from: from, to: to})
}

// Isolate disconnects a node or a whole zone from all other nodes. Packets within an isolated zone are still
// delivered. Errors: ErrUnknownName.
func (m *Model) Isolate(name string) error {
	return m.addRule(faultRule{kind: ruleIsolate, from: name, to: name})
}

// EndIsolation undoes Isolate. Errors: ErrUnknownName.
func (m *Model) EndIsolation(name string) error {
	return m.removeRule(faultRule{kind: ruleIsolate, from: name, to: name})
}

// Degrade adds delay, jitter and loss to the path from one node or zone to another, in that direction only.
// It replaces an earlier call with the same two names, and a zero Degradation undoes it. Calls with different
// names that match the same pair of nodes are cumulative.
//
// Errors: ErrUnknownName, or ErrTopology for values out of range.
func (m *Model) Degrade(from, to string, e Degradation) error {
	var c topologyValidator
	c.checkPath("extra", Path{Delay: e.Delay, Jitter: e.Jitter, Loss: e.Loss})
	if err := c.toError(m.topo.Name); err != nil {
		return err
	}
	r := faultRule{kind: ruleDegrade, from: from, to: to, extra: e}
	if e == (Degradation{}) {
		return m.removeRule(r)
	}
	return m.addRule(r)
}

// LimitMTU silently drops the packets of more than mtu bytes from one node or zone to another, in that direction only.
// Senders do not adapt, as in the black hole of RFC 2923. It replaces an earlier call with the same two names, and a
// limit of MTU or more undoes it. Errors: ErrUnknownName.
func (m *Model) LimitMTU(from, to string, mtu int) error {
	r := faultRule{kind: ruleLimitMTU, from: from, to: to, mtu: mtu}
	if mtu >= MTU {
		return m.removeRule(r)
	}
	return m.addRule(r)
}

// exceedsMTU reports whether LimitMTU drops a packet of size bytes between the pair p.
func (m *Model) exceedsMTU(p *nodePair, size int) bool {
	return slices.ContainsFunc(m.rules, func(r faultRule) bool {
		return r.kind == ruleLimitMTU && size > r.mtu && p.from.matches(r.from) && p.to.matches(r.to)
	})
}

// HealAllCuts undoes all cuts. The effects of Isolate, Degrade and LimitMTU remain.
func (m *Model) HealAllCuts() {
	m.rules = slices.DeleteFunc(m.rules, func(r faultRule) bool { return r.kind == ruleCut })
}

// ClearFaults undoes every fault.
func (m *Model) ClearFaults() { m.rules = nil }

// Reaches reports whether any packet can get from one node to the other, meaning that the path is not cut and
// its loss rate is below 100 %. Errors: ErrUnknownName.
func (m *Model) Reaches(from, to string) (bool, error) {
	p, err := m.lookupPair(from, to)
	if err != nil {
		return false, err
	}
	cut, extra := m.activeFaults(p)
	return p.from == p.to || (!cut && p.path.Loss+extra.Loss < TotalLoss), nil
}

func (m *Model) addRule(r faultRule) error {
	if err := m.removeRule(r); err != nil {
		return err
	}
	m.rules = append(m.rules, r)
	return nil
}

func (m *Model) removeRule(r faultRule) error {
	for _, name := range []string{r.from, r.to} {
		if name != AnyNode && m.nodes[name] == nil && m.zones[name] == nil {
			return fmt.Errorf("fault from %q to %q: %q: %w", r.from, r.to, name, ErrUnknownName)
		}
	}
	m.rules = slices.DeleteFunc(m.rules, func(o faultRule) bool {
		return o.kind == r.kind && o.from == r.from && o.to == r.to
	})
	return nil
}

// activeFaults returns whether the pair p is cut, and the total degradation of its path.
func (m *Model) activeFaults(p *nodePair) (cut bool, extra Path) {
	for _, r := range m.rules {
		switch {
		case r.kind == ruleIsolate:
			cut = cut || p.from.matches(r.from) != p.to.matches(r.from)
		case !p.from.matches(r.from) || !p.to.matches(r.to):
		case r.kind == ruleCut:
			return true, extra
		default:
			extra.Delay += r.extra.Delay
			extra.Jitter += r.extra.Jitter
			extra.Loss += r.extra.Loss
		}
	}
	return cut, extra
}

func (s *nodeState) matches(name string) bool {
	return name == s.name || name == s.zone.name || name == AnyNode
}
