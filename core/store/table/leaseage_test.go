package table

import (
	"testing"
	"time"
)

func TestLeaseAge(t *testing.T) {
	const start, hour = 1000 * time.Second, time.Hour
	noon := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	leased := func() leaseAge {
		a := loadLeaseAge(nil, start, noon)
		a.advance(start, noon, start+LeaseDuration)
		return a
	}
	if a := loadLeaseAge(nil, start, noon); a.age != LeaseAgeUnknown {
		t.Errorf("age before the first lease: %v", a.age)
	}
	for name, c := range map[string]struct{ ran, wall, want time.Duration }{
		"both clocks agree":        {ran: hour, wall: hour, want: hour},
		"wall clock was set back":  {ran: hour, wall: -24 * hour, want: hour},
		"machine was suspended":    {ran: time.Second, wall: 5 * hour, want: 5 * hour},
		"wall clock does not tick": {ran: hour, wall: 0, want: hour},
	} {
		a := leased()
		if a.advance(start+c.ran, noon.Add(c.wall), a.until); a.age != c.want {
			t.Errorf("%s: age %v, want %v", name, a.age, c.want)
		}
	}
	a := leased()
	a.advance(start+hour, noon.Add(hour), a.until)
	for name, c := range map[string]struct{ down, want time.Duration }{
		"long downtime":           {down: 3 * hour, want: 4 * hour},
		"immediate restart":       {down: 0, want: hour + leaseAgeStoreInterval},
		"wall clock was set back": {down: -time.Second, want: LeaseAgeUnknown},
	} {
		restarted := loadLeaseAge(a.encode(), 0, a.wall.Add(c.down))
		if restarted.age != c.want {
			t.Errorf("%s: age %v, want %v", name, restarted.age, c.want)
		}
		if again := loadLeaseAge(restarted.encode(), 0, a.wall.Add(10*hour)); again.age < c.want {
			t.Errorf("%s: a second restart reduced the age to %v", name, again.age)
		}
		restarted.advance(hour, restarted.wall.Add(hour), hour+LeaseDuration-time.Second)
		if restarted.age != time.Second {
			t.Errorf("%s: age %v one second after a renewal", name, restarted.age)
		}
	}
}
