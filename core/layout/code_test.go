package layout

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"granary/core/rt"
	"granary/sim/sched"
)

func coded(t *testing.T, name string, partitions int) Params {
	t.Helper()
	p, err := Params{Replicas: 3, Partitions: partitions}.WithCode(name)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// rolesIn returns one node of 1 TB for each letter of zones, in the zone of that name.
func rolesIn(zones string) (roles []Role) {
	for i, zone := range zones {
		roles = append(roles, role(i+1, string(zone), terabyte))
	}
	return roles
}

func TestCodeNames(t *testing.T) {
	for _, name := range []string{"2+1", "2+2", "4+2", "8+8", "15+1"} {
		if p := coded(t, name, 1); p.CodeName() != name || p.Validate() != nil {
			t.Errorf("%s became %q: %v", name, p.CodeName(), p.Validate())
		}
	}
	for _, name := range []string{"1+1", "1+2", "2+0", "2+3", "9+8", "2", "+1", "2+", "2+1+1", "2++1", "-2+1", "x"} {
		if _, err := DefaultParams().WithCode(name); !errors.Is(err, ErrParams) {
			t.Errorf("%s: %v, want ErrParams", name, err)
		}
	}
	if p, err := coded(t, "4+2", 1).WithCode(NoCode); err != nil || p != (Params{Replicas: 6, Partitions: 1}) {
		t.Errorf("without the code: %+v, %v", p, err)
	}
	for _, p := range []Params{{Replicas: 3, Data: 3}, {Replicas: 5, Data: 2}, {Replicas: 3, Data: -1}} {
		if p.Partitions = 1; !errors.Is(p.Validate(), ErrParams) {
			t.Errorf("%+v is valid", p)
		}
	}
}

func TestCodeDoublesCapacityWithoutMoves(t *testing.T) {
	plain := assign(t, talk(), DefaultParams(), nil)
	v := assign(t, talk(), coded(t, "2+1", 256), plain)
	if moves, gb := v.CountMovesFrom(plain), v.CodedCapacity()/1e9; moves != 0 || gb != 29767 {
		t.Errorf("%d moves and %d GB, want 0 and 29767", moves, gb)
	}
	sealed, err := v.Seal()
	if err != nil {
		t.Fatal(err)
	}
	if opened, err := OpenVersion(sealed); err != nil || !cmp.Equal(opened.QuorumSet(0), v.QuorumSet(0)) {
		t.Errorf("the code did not survive encoding: %v", err)
	}
	if back := assign(t, talk(), DefaultParams(), v); back.Positions != nil || back.CodedCapacity() != 0 {
		t.Errorf("without the code: %d positions, coded capacity %d", len(back.Positions), back.CodedCapacity())
	}
}

// TestNodeKeepsItsPosition follows random histories of role changes, splits, rebalances and changes of the code.
func TestNodeKeepsItsPosition(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("layout: a node that stays changes its position") {
		roles := rolesIn("abcdefab")
		if mutant != "" {
			roles[0].Tags = []string{mutant} // this package has no Env, so a tag enables the mutant
		}
		if err := checkPositionHistories(t, roles); (err != nil) != (mutant != "") {
			t.Errorf("mutant %q: %v", mutant, err)
		}
	}
}

func checkPositionHistories(t *testing.T, roles []Role) error {
	random := rand.New(rand.NewPCG(1, 2))
	kept := 0
	for range 30 {
		v := assign(t, roles, coded(t, "2+1", 4), nil)
		for range 8 {
			prev := v
			v = changeAtRandom(t, random, prev)
			if err := v.VerifyByRecomputing(prev); err != nil {
				t.Fatal(err)
			}
			for p := range Partition(v.Params.Partitions) {
				first, _ := p.Range(v.Params.Partitions)
				for _, h := range v.QuorumSet(first).Code.Holders {
					was, stayed := prev.QuorumSet(first).Code.Position(h.Node)
					if !stayed || was >= v.Params.Replicas {
						continue
					}
					if kept++; h.Position != was {
						return fmt.Errorf("version %d, partition %d: node %s went from position %d to %d", v.Number,
							p, h.Node.Short(), was, h.Position)
					}
				}
			}
		}
	}
	if kept == 0 {
		t.Error("no node stayed")
	}
	return nil
}

func changeAtRandom(t *testing.T, random *rand.Rand, prev *Version) *Version {
	roles, params := slices.Clone(prev.Roles), prev.Params
	actions := []string{"change code", "split", "rebalance", "resize", "replace node"}
	switch actions[random.IntN(len(actions))] {
	case "change code":
		params = coded(t, []string{"2+1", "2+2", "3+1", "3+2", "4+2"}[random.IntN(5)], params.Partitions)
	case "split":
		params.Partitions = min(2*params.Partitions, 16)
	case "rebalance":
		v, err := Rebalance(prev, len(prev.Table))
		if err != nil {
			t.Fatal(err)
		}
		return v
	case "resize":
		roles[random.IntN(len(roles))].Capacity = (1 + random.Uint64N(4)) * terabyte
	default:
		roles[random.IntN(len(roles))].Node = rt.NodeID{byte(random.IntN(2)), byte(prev.Number), 0xbb}
	}
	return assign(t, roles, params, prev)
}

func TestInvalidPositions(t *testing.T) {
	for name, damage := range map[string]func(*Version){
		"missing":        func(v *Version) { v.Positions = nil },
		"repeated":       func(v *Version) { v.Positions[4] = v.Positions[5] },
		"out of range":   func(v *Version) { v.Positions[2] = 3 },
		"without a code": func(v *Version) { v.Params.Data = 0 },
	} {
		v := assign(t, talk(), coded(t, "2+1", 4), nil)
		damage(v)
		if err := v.Validate(); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), "fragment positions") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestFragmentQuorums lists, for one partition, the minimal sets of replicas that may acknowledge a coded write.
func TestFragmentQuorums(t *testing.T) {
	tests := []struct{ code, zones, want string }{
		{code: "2+1", zones: "abc", want: "012"},
		{code: "2+1", zones: "aab", want: "012"}, // the failure domain is the node
		{code: "2+2", zones: "abcd", want: "012 013 023 123"},
		{code: "2+2", zones: "aabc", want: "023 123"},
		{code: "3+2", zones: "abcde", want: "0123 0124 0134 0234 1234"},
		{code: "4+2", zones: "aabbcc", want: "012345"},
	}
	for _, tt := range tests {
		set := assign(t, rolesIn(tt.zones), coded(t, tt.code, 1), nil).QuorumSet(0)
		var minimal []int
		var names []string
		for mask := range 1 << len(set.Nodes) {
			has := func(n rt.NodeID) bool { return mask>>slices.Index(set.Nodes, n)&1 == 1 }
			if !set.HasFragmentQuorum(has) || slices.ContainsFunc(minimal, func(m int) bool { return m&mask == m }) {
				continue
			}
			name := ""
			for i, n := range set.Nodes {
				if has(n) {
					name += fmt.Sprint(i)
				}
			}
			minimal, names = append(minimal, mask), append(names, name)
		}
		if got := strings.Join(names, " "); got != tt.want {
			t.Errorf("%s in zones %s: quorums %s, want %s", tt.code, tt.zones, got, tt.want)
		}
	}
}
