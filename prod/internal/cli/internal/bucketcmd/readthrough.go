package bucketcmd

import (
	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/prod/internal/cli/internal/app"
)

type bucketReadThroughCmd struct {
	Name    string `arg:"" help:"Bucket name."`
	Disable bool   `help:"End the import. Objects not yet imported become unavailable."`
}

// Run shows or disables a bucket's read-through, which serves objects that have not been imported yet from
// the import source.
func (c bucketReadThroughCmd) Run(a *app.App) error {
	if c.Disable {
		if err := app.Call(a, admin.DisableReadThrough.For(c.Name), nil, nil); err != nil {
			return err
		}
	}
	var b bucketapi.Bucket
	if err := app.Call(a, admin.GetBucket.For(c.Name), nil, &b); err != nil {
		return err
	}
	return a.PrintResult(b.ReadThrough, func() {
		if s := b.ReadThrough; s != nil {
			a.Printf("%s reads missing objects from %s/%s\n", b.Name, s.Endpoint, s.Bucket)
			return
		}
		a.Printf("read-through is disabled for %s\n", b.Name)
	})
}

type bucketEndImportCmd struct {
	Name string `arg:"" help:"Bucket name."`
}

// Run records a bucket's running imports as finished, and disables its read-through.
func (c bucketEndImportCmd) Run(a *app.App) error {
	if err := app.Call(a, admin.DisableReadThrough.For(c.Name), nil, nil); err != nil {
		return err
	}
	a.PrintfUnlessJSON("Any import into %s has ended; granary import --reopen continues it\n", c.Name)
	return nil
}
