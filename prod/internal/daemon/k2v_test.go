package daemon

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/api/k2v/k2vtest"
	"granary/core/layout"
	"granary/core/s3/auth"
	"granary/core/s3/cors"
	"granary/core/store/identity"
	"granary/prod/internal/config"
)

// startThreeDaemons starts a cluster of three daemons that serve K2V, with three replicas. S3.StallTimeout is
// shorter than the polls of the test. changes get the number of each node and its configuration.
func startThreeDaemons(t *testing.T, changes ...func(int, *config.Config)) [3]*Daemon {
	t.Helper()
	return startThreeDaemonsWith(t, layout.DefaultParams(), changes...)
}

func startThreeDaemonsWith(t *testing.T, params layout.Params, changes ...func(int, *config.Config)) (ds [3]*Daemon) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitMax)
	defer cancel()
	for i := range ds {
		opts := options(t.TempDir())
		opts.Dev = false
		opts.Config.Peers.Listen = "127.0.0.1:0"
		opts.Config.K2V.Listen = "127.0.0.1:0"
		opts.Config.S3.StallTimeout = 500 * time.Millisecond
		for _, change := range changes {
			change(i, &opts.Config)
		}
		ds[i] = start(t, opts)
		role := layout.Role{Node: ds[i].env.Self(), Zone: layout.ZoneName("abc"[i : i+1]), Capacity: 1 << 40}
		c := ds[i].node.Cluster()
		if i == 0 {
			if err := c.Joiner().Bootstrap(ctx, params, role); err != nil {
				t.Fatal(err)
			}
			continue
		}
		token, err := ds[0].node.Cluster().Inviter().NewJoinToken(ctx)
		if err == nil {
			err = c.Joiner().JoinWith(ctx, token, role)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, d := range ds {
		for d.node.Ready() != nil {
			if d.env.Sleep(ctx, 10*time.Millisecond) != nil {
				t.Fatal(d.node.Ready())
			}
		}
	}
	return ds
}

// TestK2VStory exercises the K2V endpoint over real HTTP, and checks that a polling client does not count as
// stalled.
func TestK2VStory(t *testing.T) {
	ds := startThreeDaemons(t)
	d, ctx := ds[0], context.Background()
	buckets := d.node.Buckets()
	owner, err := buckets.Identities().CreateKey(ctx, "owner", false)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := buckets.Create(ctx, "bucket", owner.ID); err != nil {
		t.Fatal(err)
	}
	reader, writer, err := k2vtest.CreateKeys(ctx, buckets)
	if err != nil {
		t.Fatal(err)
	}
	as := func(k identity.Key) *client.Client {
		return &client.Client{
			HTTP:     &http.Client{Timeout: 2 * waitMax},
			Endpoint: d.K2VURL(),
			Bucket:   "bucket",
			Region:   "us-east-1",
			Key:      auth.KeyID(k.ID),
			Secret:   auth.Secret(k.Secret),
			Now:      time.Now,
		}
	}
	k2vtest.Run(t, k2vtest.Fixture{
		Ctx:    ctx,
		Client: as(owner),
		Reader: as(reader),
		Writer: as(writer),
		Go: func(f func()) func() {
			var wg sync.WaitGroup
			wg.Go(f)
			return wg.Wait
		},
		FlushIndex: func() {
			for _, d := range ds {
				if err := d.node.K2VStore().FlushIndex(ctx); err != nil {
					t.Error(err)
				}
			}
		},
		SetCORS: func(rules cors.Rules) error { return k2vtest.SetCORS(ctx, buckets, rules) },
		IsolateNode: func() {
			for _, d := range ds[1:] {
				d.StopWithShortTimeout()
			}
		},
		HasRealClock: true,
	})
	if n := d.node.K2VStore().WaitingPolls(); n != 0 {
		t.Errorf("%d polls still wait", n)
	}
}
