package netsim

import (
	"testing"
	"time"
)

func TestLossComesInBursts(t *testing.T) {
	m, draw := homeModel(t, `bursts = { every = "1s", length = "100ms", loss = "50%" }`), seeded(1)
	const slots, packetsPerSlot = 3000, 20
	var lost, bursts, shared int
	for slot := range time.Duration(slots) {
		var lostOut, lostIn int
		for i := range time.Duration(packetsPerSlot) {
			if _, ok, _ := m.Send(slot*100*ms+i*5*ms, "a1", "b1", 100, draw); !ok {
				lostOut++
			}
			if _, ok, _ := m.Send(slot*100*ms+i*5*ms, "b1", "a1", 100, draw); !ok {
				lostIn++
			}
		}
		lost += lostOut
		bursts += min(lostOut, 1)
		shared += min(lostOut, lostIn, 1)
	}
	if perBurst := float64(lost) / float64(bursts); bursts < 260 || bursts > 340 || perBurst < 9.5 || perBurst > 10.5 {
		t.Errorf("%d bursts lost %.1f packets each, want about 300 and 10", bursts, perBurst)
	}
	if shared != bursts {
		t.Errorf("%d of %d bursts affected both directions", shared, bursts)
	}
}

func TestReorderedPacketsAreOvertaken(t *testing.T) {
	m, draw := homeModel(t, `reorder = { share = "10%", delay = "10ms" }`), seeded(1)
	delays := map[time.Duration]int{}
	for i := range time.Duration(10_000) {
		at, _, _ := m.Send(i*ms, "a1", "b1", 100, draw)
		delays[at-i*ms]++
	}
	if late := delays[10*ms]; len(delays) != 2 || late < 900 || late > 1100 {
		t.Errorf("packets by delay: %v, want about 1000 with 10ms and the others with none", delays)
	}
}
