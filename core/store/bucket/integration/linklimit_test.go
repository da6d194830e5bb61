package integration

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/world"
)

func blockHome(ctx context.Context, s *bucket.Store) error {
	b, err := s.ByName(ctx, "home")
	if err != nil {
		return err
	}
	return s.SetPublicAccessBlock(ctx, b, &policy.PublicAccessBlock{RestrictPublicBuckets: true})
}

// A link of 100 years, in a bucket that blocks public access, of an owner who is denied everything except reading,
// works until an operator sets a limit or a block after the upgrade.
func TestUpgradeEndsNoLink(t *testing.T) {
	w, err := world.New(world.DefaultOptions(1, netsim.UniformTopology("town", 3, 1, netsim.Path{}, netsim.Path{})))
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	for _, m := range w.Machines {
		m.Program.Level = membership.LevelInitial
	}
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}
	o := &identityFixture{testCluster: &testCluster{t: t, World: w}}
	o.must(0, func(ctx context.Context, s *bucket.Store) error {
		_, errUser := s.Identities().CreateIdentity(ctx, identity.Key{
			ID:     anna,
			Policy: policyOf(`"Effect":"Deny","NotAction":["s3:Get*","s3:List*"],"Resource":"*"`),
		})
		_, err := s.Create(ctx, "home", anna)
		return errors.Join(errUser, err, blockHome(ctx, s))
	})
	link := o.addCenturyLink()
	const allowed, denied = true, false
	expectLink := func(wantAllowed bool) {
		t.Helper()
		o.run(time.Second)
		o.must(2, func(ctx context.Context, s *bucket.Store) (err error) {
			o.home, err = s.ByName(ctx, "home")
			return err
		})
		if d := o.decide(link, o.home, readHome); d.Allowed != wantAllowed {
			t.Errorf("the link got %+v", d)
		}
	}
	call := func(method, path, body string, status int) string {
		t.Helper()
		resp := httptest.NewRecorder()
		err := w.ServeAdmin(w.Machines[0], resp, httptest.NewRequest(method, "/v1/"+path, strings.NewReader(body)))
		if err != nil || resp.Code != status {
			t.Errorf("%s %s: %d %s, %v", path, body, resp.Code, resp.Body, err)
		}
		return resp.Body.String()
	}
	useNewFeatures := func(status int) {
		t.Helper()
		call("PUT", "share-limits", `{"max_lifetime_seconds":0}`, status)
		call("POST", "identities", `{"id":"role/r","add_trust":[{"key":"user/anna"}]}`, status)
		call("POST", "identities", `{"id":"group/g","policy":`+
			`"{\"Statement\":{\"Effect\":\"Deny\",\"Action\":\"granary:*\"}}"}`, status)
	}
	const century = `{"bucket":"home","valid_seconds":3153600000}`

	for _, m := range w.Machines {
		w.Kill(m)
		o.run(time.Second)
		m.Program.Level = membership.Level2
		w.BootIfDown(m)
		o.run(10 * time.Second)
	}
	useNewFeatures(http.StatusConflict)
	call("POST", "share-links", century, http.StatusOK)
	call("POST", "upgrade/finish", "", http.StatusOK)
	expectLink(allowed)
	o.must(0, func(_ context.Context, s *bucket.Store) error {
		raw, err := s.Cluster().LocalFile("share-links/max-lifetime")
		if raw != nil {
			t.Error("the upgrade has stored a limit")
		}
		return err
	})
	call("POST", "share-links", century, http.StatusOK)

	// A limit refuses new links that exceed it, and ends an existing link once that is older than the limit.
	call("PUT", "share-limits", `{"max_lifetime_seconds":3600}`, http.StatusOK)
	expectLink(allowed)
	call("POST", "share-links", century, http.StatusBadRequest)
	call("PUT", "share-limits", `{"max_lifetime_seconds":10}`, http.StatusOK)
	expectLink(denied)
	useNewFeatures(http.StatusOK)
	const oldApply = `{"remove_trust":[{"provider":"","claims":{}}]}`
	if got := call("POST", "identities/role%2Fr", oldApply, http.StatusBadRequest); !strings.Contains(got, "0.1") {
		t.Errorf("a client of version 0.1 is told %s", got)
	}
	expectLink(allowed)
	o.must(0, blockHome)
	expectLink(denied)
	call("POST", "share-links", century, http.StatusForbidden)
}
