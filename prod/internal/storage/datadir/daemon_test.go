package datadir_test

import (
	"context"
	"fmt"
	"net"

	"granary/prod/internal/daemon"
	"granary/prod/internal/storage/datadir"
)

func init() {
	datadir.StartDaemon = func(ctx context.Context, o datadir.NodeOptions) (*datadir.RunningDaemon, error) {
		d, err := daemon.Start(ctx, daemon.Options{
			Config:  o.Config,
			Dev:     o.Dev,
			Init:    o.Init,
			Version: o.Version,
			Log:     o.Log,
			Tuning:  o.Tuning,
			Exit:    func(code int) { panic(fmt.Sprint("exit ", code)) },
		})
		if err != nil {
			return nil, err
		}
		return &datadir.RunningDaemon{
			Storage:              d.Storage(),
			S3URL:                d.S3URL(),
			KeyID:                d.DevCredentials().KeyID,
			Secret:               d.DevCredentials().Secret,
			Run:                  d.Run,
			StopWithShortTimeout: d.StopWithShortTimeout,
			DialAdmin: func(ctx context.Context) (net.Conn, error) {
				return daemon.DialAdmin(ctx, d.DataDir())
			},
		}, nil
	}
}
