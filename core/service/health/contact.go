package health

import (
	"time"

	"granary/core/layout"
	"granary/core/rt"
)

// recordContacts records the current time for each connected node that has a role in layout version v.
func (m *Monitor) recordContacts(v *layout.Version) {
	if v == nil {
		return
	}
	now, contacts := m.Env.Wall().UTC(), make(map[rt.NodeID]time.Time, len(v.Roles))
	for _, r := range v.Roles {
		contacts[r.Node] = m.LastContact(r.Node)
		if m.Endpoint.Connected(r.Node) {
			contacts[r.Node] = now
		}
	}
	m.contacts.Store(&contacts)
}

// LastContact returns when this node was last connected to a node that has a role, or the zero time if that has not
// happened since this node started. A peer that fails silently counts as connected until its connection times out.
func (m *Monitor) LastContact(id rt.NodeID) time.Time { return (*m.contacts.Load())[id] }
