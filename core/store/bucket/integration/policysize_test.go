package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"granary/core/cluster/membership"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/world"
)

// A hundred folder grants with long names fit, but only once no node can be one that would then deny everything.
func TestHundredFolderGrants(t *testing.T) {
	for level, want := range map[membership.FeatureLevel]error{
		membership.LevelMin: membership.ErrUpgradeUnfinished,
		membership.LevelMax: nil,
	} {
		o := world.DefaultOptions(1, netsim.UniformTopology("town", 3, 1, netsim.Path{}, netsim.Path{}))
		o.FeatureLevel = level
		w, err := world.New(o)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(w.Close)
		if err := w.FormCluster(); err != nil {
			t.Fatal(err)
		}
		if err := (&testCluster{t: t, World: w}).on(0, grantHundredFolders); !errors.Is(err, want) {
			t.Errorf("level %d: %v, want %v", level, err, want)
		}
	}
}

func grantHundredFolders(ctx context.Context, s *bucket.Store) error {
	key, err := s.Identities().PutKey(ctx, identity.Key{})
	if err != nil {
		return err
	}
	b, err := s.Create(ctx, strings.Repeat("b", 63), key.ID)
	if err != nil {
		return err
	}
	var statements []policy.Statement
	for n := range 100 {
		prefix := fmt.Sprintf("%060d/", n)
		for _, access := range []policy.Access{policy.AccessRead, policy.AccessList, policy.AccessWrite} {
			statements = append(statements, policy.FolderStatement(b.Name, prefix, string(key.ID), access))
		}
	}
	return s.EditPolicy(ctx, &b, func(p *policy.Policy) (*policy.Policy, error) {
		return p.WithStatements(b.Name, statements...)
	})
}
