package netsim

import (
	"fmt"
	"slices"
	"time"
)

// ZoneTraffic counts the packets that crossed a zone's boundary, in bytes on the wire. A packet counts when
// it is sent, not when it arrives. Cross traffic is not counted.
type ZoneTraffic struct {
	// Sent is the bytes that entered the uplink, including retransmissions and packets that were lost later.
	Sent int64
	// Received is the bytes that entered the downlink.
	Received int64
	// Dropped is the number of packets that found the queue of the uplink or downlink full.
	Dropped int64
}

// zoneState holds a zone's uplink and downlink, which are nil if their bandwidth is unlimited.
type zoneState struct {
	name     string
	up, down *sharedLink
	traffic  ZoneTraffic
	// impairments is nil if the zone has none, and so is cross.
	impairments *impairments
	cross       *crossFlows
}

func (z *zoneState) setLinks(spec Zone) {
	upQueue, downQueue := spec.Queues()
	z.up = z.up.withLimits(spec.Up, spec.UpSchedule, upQueue)
	z.down = z.down.withLimits(spec.Down, spec.DownSchedule, downQueue)
	z.cross.attach(z.up, z.down)
}

func (m *Model) lookupZone(name string) (*zoneState, error) {
	if z := m.zones[name]; z != nil {
		return z, nil
	}
	return nil, fmt.Errorf("zone %q: %w", name, ErrUnknownName)
}

// Traffic returns a zone's counters since the start or the last ResetTraffic. Errors: ErrUnknownName.
func (m *Model) Traffic(zone string) (ZoneTraffic, error) {
	z, err := m.lookupZone(zone)
	if err != nil {
		return ZoneTraffic{}, err
	}
	return z.traffic, nil
}

// ResetTraffic sets the counters of all zones to zero.
func (m *Model) ResetTraffic() {
	for _, z := range m.topo.Zones {
		m.zones[z.Name].traffic = ZoneTraffic{}
	}
}

// UplinkDelay returns how long a small packet sent at now would wait in the queue of a zone's uplink. This is
// the time that the zone's traffic adds to a ping. Errors: ErrUnknownName.
func (m *Model) UplinkDelay(now time.Duration, zone string) (time.Duration, error) {
	z, err := m.lookupZone(zone)
	if err != nil || z.up == nil {
		return 0, err
	}
	z.cross.advanceTo(now)
	_, slot := z.up.findSlot(now, 1)
	return slot.start - now, nil
}

// SetZoneRates changes the rates of a zone's uplink and downlink, for packets sent afterwards. Zero means
// unlimited. The rates replace any schedules. Queued packets keep their arrival times. Errors: ErrUnknownName,
// or ErrTopology, in which case the model is unchanged.
func (m *Model) SetZoneRates(zone string, up, down BitRate) error {
	z, spec, err := m.editZone(zone, func(spec *Zone) {
		spec.Up, spec.Down = up, down
		spec.UpSchedule, spec.DownSchedule = nil, nil
	})
	if err != nil {
		return err
	}
	z.setLinks(spec)
	m.rebuildRoutes()
	return nil
}

// editZone changes the settings of a zone in the model's topology, unless the result is invalid. The caller must apply
// the returned settings to the zone's state.
func (m *Model) editZone(name string, edit func(*Zone)) (*zoneState, Zone, error) {
	z, err := m.lookupZone(name)
	if err != nil {
		return nil, Zone{}, err
	}
	t := m.topo
	t.Zones = slices.Clone(t.Zones)
	spec := &t.Zones[slices.IndexFunc(t.Zones, func(o Zone) bool { return o.Name == name })]
	edit(spec)
	if err := t.Validate(); err != nil {
		return nil, Zone{}, err
	}
	m.topo = t
	return z, *spec, nil
}
