package plan

import (
	"slices"
	"testing"

	"granary/core/layout"
	"granary/core/lib/golden"
)

// event is a change of the well-known cluster.
type event struct {
	name  string
	roles []layout.Role
}

func events() []event {
	doubled := talk()
	doubled[0].Capacity *= 2
	return []event{
		{name: "unchanged", roles: talk()},
		{name: "celeri-leaves", roles: slices.Delete(talk(), 4, 5)},
		{name: "neptune-grows", roles: append(talk(), role(8, "neptune", 10*terabyte))},
		{name: "io-doubled", roles: doubled},
		{name: "fourth-zone", roles: append(talk(), role(8, "pluto", 10*terabyte))},
		{name: "io-leaves", roles: talk()[1:]},
	}
}

// TestText compares rendered reports with the golden files in testdata.
func TestText(t *testing.T) {
	first := ReportInput{Roles: talk(), Params: layout.DefaultParams(), Names: names()}
	r := make1(t, first)
	golden.Check(t, "testdata/first.txt", r.Text())
	brief := "== first\n" + r.BriefText()
	for _, e := range events() {
		in := ReportInput{
			Previous:     r.Next,
			Roles:        e.roles,
			Params:       layout.DefaultParams(),
			Names:        names(),
			AnyBandwidth: 100_000_000,
		}
		changed := make1(t, in)
		golden.Check(t, "testdata/"+e.name+".txt", changed.Text())
		brief += "\n== " + e.name + "\n" + changed.BriefText()
	}
	golden.Check(t, "testdata/brief.txt", brief)
	order, err := CheapestExpansion(ExpansionRequest{
		Roles:  talk(),
		Params: layout.DefaultParams(),
		Names:  names(),
		Target: 25 * terabyte,
		Prices: map[layout.ZoneName]float64{"atuin": 1, "jupiter": 1, "neptune": 1.5},
	})
	if err != nil {
		t.Fatal(err)
	}
	golden.Check(t, "testdata/order.txt", order.Text())
	refused := ReportInput{Roles: talk()[:2], Params: layout.DefaultParams(), Names: names()}
	golden.Check(t, "testdata/refused.txt", make1(t, refused).Text())
}
