package campaign

import (
	"strings"
	"testing"
)

func TestCampaignsDrawBadLinks(t *testing.T) {
	for _, o := range []Options{{Swarm: true}, {Homes: true}} {
		withoutFaults, withFaults := 0, 0
		for seed := range uint64(300) {
			switch p := DrawPlan(seed, o); {
			case len(p.Config.LinkChanges) == 0:
			case p.Config.Topic != linksTopic:
				withFaults++
			case len(p.Faults) > 0 || p.Config.Buggify:
				t.Errorf("seed %d demands success despite faults", seed)
			default:
				withoutFaults++
			}
		}
		if withoutFaults < 5 || (o.Swarm && withFaults < 5) {
			t.Errorf("%s: %d plans without faults, and %d with", o.commandFlags(), withoutFaults, withFaults)
		}
	}
}

func TestRequestsSucceedOnBadLinks(t *testing.T) {
	t.Parallel()
	for seed := range uint64(12) {
		if r := RunSeed(seed, Options{Focus: linksTopic}); r.Failed() {
			var b strings.Builder
			r.WriteReport(&b)
			t.Error(b.String())
		}
	}
}
