package bucketcmd

import (
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/lockapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// ObjectLock holds the subcommands of granary object-lock.
type ObjectLock struct {
	Status objectLockStatusCmd `cmd:"" help:"Show the maximum retention and the delayed admin requests."`
	Limit  objectLockLimitCmd  `cmd:"" help:"Set the maximum retention of the cluster or of a bucket."`
	Cancel objectLockCancelCmd `cmd:"" help:"Cancel a delayed admin request."`
}

type objectLockStatusCmd struct{}

// Run shows the cluster's maximum object lock retention, and the admin requests that are delayed because a
// bucket has object lock.
func (objectLockStatusCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.GetObjectLockStatus, nil, func(s lockapi.ObjectLockStatus) {
		a.Printf("maximum retention  %s\nwaiting period     %v\n\n", display.Count(s.MaxRetentionDays, "day"),
			time.Duration(s.DelaySeconds)*time.Second)
		t := a.NewTable("REQUEST", "TOKEN", "NOT BEFORE", "EXPIRES", "READY", "OPERATION")
		for _, r := range s.Requests {
			t.AddRow(r.ID, r.Token, display.Time(r.NotBefore), display.Time(r.Expires), display.YesNo(r.Ready),
				r.Operation)
		}
		t.Flush("no delayed admin requests")
	})
}

type objectLockLimitCmd struct {
	Days   app.Days `arg:"" help:"Maximum retention, such as 90d or 1y; 0 restores the default."`
	Bucket string   `placeholder:"NAME" help:"Set the limit for this bucket instead of the cluster."`
}

// Run sets the maximum retention of the cluster or of a bucket.
func (c objectLockLimitCmd) Run(a *app.App) error {
	in := lockapi.SetMaxRetentionRequest{Days: new(int(c.Days))}
	if c.Bucket != "" {
		return app.CallAndPrint(a, admin.SetMaxRetention.For(c.Bucket), in, func(b bucketapi.Bucket) {
			a.Printf("bucket %s: %s\n", b.Name, formatMaxRetention(b))
		})
	}
	return app.CallAndPrint(a, admin.SetClusterMaxRetention, in, func(s lockapi.ObjectLockStatus) {
		a.Printf("the maximum retention of the cluster is %s\n", display.Count(s.MaxRetentionDays, "day"))
	})
}

func formatMaxRetention(b bucketapi.Bucket) string {
	if b.MaxRetentionDays == 0 {
		return "the maximum retention of the cluster applies"
	}
	return "the maximum retention is " + display.Count(b.MaxRetentionDays, "day") + ", or the cluster's if lower"
}

type objectLockCancelCmd struct {
	ID string `arg:"" help:"Request ID, as shown by granary object-lock status."`
}

// Run cancels an admin request that is waiting out the object lock delay.
func (c objectLockCancelCmd) Run(a *app.App) error {
	return app.CallAndPrintSuccess(a, admin.CancelDelayedRequest.For(c.ID), nil,
		"cancelled request %s; its token can repeat the request until you revoke the token\n", c.ID)
}
