package rpc

import (
	"cmp"
	"errors"
	"testing"

	"granary/sim/sched"
)

func TestRepeatedPiggybackIsOmittedAndRestored(t *testing.T) {
	var sender, receiver piggybackHistory
	for i, step := range []struct {
		kind    frameKind
		data    string
		omitted bool
	}{
		{kind: kindPing, data: "", omitted: false},
		{kind: kindPing, data: "a", omitted: false},
		{kind: kindPong, data: "a", omitted: false},
		{kind: kindPing, data: "a", omitted: true},
		{kind: kindPong, data: "b", omitted: false},
		{kind: kindPing, data: "a", omitted: true},
		{kind: kindPong, data: "b", omitted: true},
		{kind: kindPong, data: "a", omitted: false},
		{kind: kindPing, data: "", omitted: false},
		{kind: kindPing, data: "", omitted: false},
		{kind: kindPing, data: "a", omitted: false},
	} {
		frame := sender.encodeFrame(step.kind, pingPayload{piggyback: []byte(step.data)})
		h, err := parseHeader(frame)
		if err != nil || (int(h.length) < pingSize+len(step.data)) != step.omitted {
			t.Fatalf("step %d: header %+v, error %v", i, h, err)
		}
		if p, err := receiver.parseFrame(h, frame[headerSize:]); err != nil || string(p.piggyback) != step.data {
			t.Errorf("step %d: received %q, %v; want %q", i, p.piggyback, err, step.data)
		}
		if _, err := new(piggybackHistory).parseFrame(h, frame[headerSize:]); errors.Is(err, errFrame) != step.omitted {
			t.Errorf("step %d on a new connection: %v", i, err)
		}
		clear(frame) // the reader reuses its buffer
	}
}

func TestChangedPiggybackIsSent(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("rpc: changed piggyback bytes count as repeated") {
		var sender piggybackHistory // has no Env, so the first bytes enable the mutant
		sender.encodeFrame(kindPong, pingPayload{piggyback: []byte(cmp.Or(mutant, "old"))})
		h, err := parseHeader(sender.encodeFrame(kindPong, pingPayload{piggyback: []byte("new")}))
		if omitted := h.flags&flagRepeat != 0; err != nil || omitted != (mutant != "") {
			t.Errorf("mutant %q: header %+v, error %v", mutant, h, err)
		}
	}
}
