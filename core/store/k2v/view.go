package k2v

import (
	"granary/core/lib/crdt"
	"granary/core/store/table/replica"
)

// viewItemRow implements replica.TableDef.View for items without Paxos state. A read examines each row three times,
// and the general decoder would copy its values each time.
func viewItemRow(encoded []byte) (r itemRow, ok bool) {
	c := replica.NewCursor(encoded)
	for key := range c.Fields {
		switch key {
		case 1:
			r.PK = c.Text()
		case 2:
			viewState(&c, &r.State)
		default:
			c.Fail()
		}
	}
	return r, c.IsDone()
}

func viewState(c *replica.Cursor, d *crdt.DVVS) {
	for key := range c.Fields {
		switch key {
		case 1:
			d.Entries = make([]crdt.DVVSEntry, c.ArrayLen())
			for i := range d.Entries {
				viewEntry(c, &d.Entries[i])
			}
		case 2:
			d.Superseded = make([]crdt.SupersededID, c.ArrayLen())
			for i := range d.Superseded {
				viewSupersededID(c, &d.Superseded[i])
			}
		default:
			c.Fail()
		}
	}
}

func viewEntry(c *replica.Cursor, e *crdt.DVVSEntry) {
	for key := range c.Fields {
		switch key {
		case 1:
			e.Node = c.Uint()
		case 2:
			e.Discard = c.Uint()
		case 3:
			e.Last = c.Uint()
		case 4:
			e.Values = make([]crdt.DVVSValue, c.ArrayLen())
			for i := range e.Values {
				viewValue(c, &e.Values[i])
			}
		default:
			c.Fail()
		}
	}
}

func viewValue(c *replica.Cursor, v *crdt.DVVSValue) {
	for key := range c.Fields {
		switch key {
		case 1:
			v.Time = c.Uint()
		case 2:
			c.Fill(v.ID[:])
		case 3:
			v.Deleted = c.True()
		case 4:
			v.Bytes = c.Bytes()
		case 5:
			v.Retried = c.True()
		default:
			c.Fail()
		}
	}
}

func viewSupersededID(c *replica.Cursor, s *crdt.SupersededID) {
	for key := range c.Fields {
		switch key {
		case 1:
			c.Fill(s.ID[:])
		case 2:
			s.Time = c.Uint()
		case 3:
			s.Retried = c.True()
		default:
			c.Fail()
		}
	}
}
