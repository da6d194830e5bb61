package bucketcmd

import (
	"errors"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/route"
	"granary/prod/internal/cli/internal/app"
)

// editRetryInterval gives the node's copy of a bucket time to receive the change that an edit has conflicted with.
const editRetryInterval = 100 * time.Millisecond

// editBucket calls edit with the current settings of a bucket, and starts again if its request fails because the
// setting has changed in between. edit must send a bucketapi.Precondition.
func editBucket(a *app.App, name string, edit func(bucketapi.Bucket) error) error {
	for start := time.Now(); ; time.Sleep(editRetryInterval) {
		var b bucketapi.Bucket
		if err := app.Call(a, admin.GetBucket.For(name), nil, &b); err != nil {
			return err
		}
		err := edit(b)
		e, _ := errors.AsType[*route.Error](err)
		if e == nil || e.Code != route.CodeSettingChanged || time.Since(start) > app.RequestTimeout {
			return err
		}
	}
}
