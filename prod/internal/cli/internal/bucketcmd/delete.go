package bucketcmd

import (
	"fmt"

	"granary/core/api/admin"
	"granary/core/api/admin/contentapi"
	"granary/core/api/admin/route"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

const reclaimAdvice = "The space is freed in about a day. To free it sooner, see granary gc --now\n"

type bucketOldVersionsCmd struct {
	Name string `arg:"" help:"Bucket name."`
	Yes  bool   `help:"Confirm the plan."`
}

// Run deletes the versions that are noncurrent at the time of its plan.
func (c bucketOldVersionsCmd) Run(a *app.App) error {
	total, err := purgeBucket(a, c.Name, c.Yes, describeOldVersions, contentapi.PurgeOldVersions)
	if err != nil {
		return err
	}
	return a.PrintResult(total, func() {
		a.Printf("deleted %s (%s), and kept %d under object lock\n%s", display.Count(int(total.Deleted), "old version"),
			display.Size(total.Bytes), total.Locked, reclaimAdvice)
	})
}

// describeOldVersions returns the plan for deleting a bucket's old versions.
func describeOldVersions(plan contentapi.PurgePlan) []string {
	step := fmt.Sprintf("Permanently delete its old versions (%s), including those of deleted objects.\nCurrent "+
		"objects and locked versions are kept.", display.Size(plan.Usage.OldVersionBytes))
	return []string{step + warnOfReplication(plan.ObjectsReplicatedTo)}
}

type bucketDeleteCmd struct {
	Name         string `arg:"" help:"Bucket name."`
	WithContents bool   `help:"Also permanently delete its objects, versions and K2V items."`
	Yes          bool   `help:"Confirm the plan of --with-contents."`
}

// Run deletes a bucket.
func (c bucketDeleteCmd) Run(a *app.App) error {
	if !c.WithContents {
		return app.CallAndPrintSuccess(a, admin.DeleteBucket.For(c.Name), nil, "deleted bucket %s\n", c.Name)
	}
	total, err := purgeBucket(a, c.Name, c.Yes, describeDeletion, contentapi.PurgeOldVersions, contentapi.PurgeObjects,
		contentapi.PurgeItems, contentapi.PurgeEmptyBucket)
	if err != nil {
		return err
	}
	return a.PrintResult(total, func() {
		a.Printf("deleted bucket %s with its contents (%s)\n%s", c.Name, display.Size(total.Bytes), reclaimAdvice)
	})
}

// describeDeletion returns the plan for deleting a bucket with its contents.
func describeDeletion(plan contentapi.PurgePlan) []string {
	usage := plan.Usage
	objects := fmt.Sprintf("Permanently delete its %s and all old versions, %s in total.",
		display.Count(int(usage.Objects), "object"), display.Size(usage.Bytes))
	if plan.ObjectLock {
		objects += "\nLocked versions are kept. If there are any, the bucket remains, but may lose its other contents."
	}
	items := fmt.Sprintf("Permanently delete its %s.", display.Count(int(usage.Items), "K2V item"))
	return []string{
		objects + warnOfReplication(plan.ObjectsReplicatedTo),
		items + warnOfReplication(plan.ItemsReplicatedTo),
		"Abort its unfinished uploads, and delete the bucket with its settings.\nStop its clients first: objects and " +
			"K2V items that they write from now on may be deleted too.",
	}
}

// warnOfReplication returns the lines of a plan about a destination that receives deletions, or "" if there is none.
func warnOfReplication(destination string) string {
	if destination == "" {
		return ""
	}
	return "\nREPLICATION passes these deletions on to " + destination + "\nTo keep that copy, disable it first."
}

// purgeBucket shows the plan that describe makes, asks, and performs all pages of the steps. It begins no further step
// once it has met a locked version, because the bucket cannot be deleted then.
func purgeBucket(a *app.App, name string, isConfirmed bool, describe func(contentapi.PurgePlan) []string,
	steps ...string) (total contentapi.PurgeResult, err error) {
	var plan contentapi.PurgePlan
	if err := app.Call(a, admin.PlanPurge.For(name), nil, &plan); err != nil {
		return total, err
	}
	if err := a.ConfirmPlan(isConfirmed, "In the bucket "+name+", this command will:", describe(plan)); err != nil {
		return total, err
	}

	for _, step := range steps {
		if total.Locked > 0 {
			return total, fmt.Errorf("bucket %s was not deleted, because object lock protects at least %s; it has "+
				"lost %s of other contents", name, display.Count(int(total.Locked), "version"),
				display.Size(total.Bytes))
		}

		request := contentapi.PurgeRequest{PurgeTarget: plan.PurgeTarget, Step: step}
		for more := true; more; more = request.From != "" {
			var page contentapi.PurgeResult
			if err := app.Call(a, admin.PurgeBucket.For(name), request, &page); err != nil {
				return total, fmt.Errorf("%w\nThe command has stopped after deleting at least %s. %s", err,
					display.Size(total.Bytes), adviseOnFailedPurge(err))
			}
			total.Deleted += page.Deleted
			total.Bytes += page.Bytes
			total.Locked += page.Locked
			request.From = page.Next
		}
	}
	return total, nil
}

// adviseOnFailedPurge returns the next step after an error. A repetition must not be advised if it would reach a new
// bucket of the same name.
func adviseOnFailedPurge(err error) string {
	switch route.ToError(err).Code {
	case "no_such_bucket":
		return "The bucket has been deleted meanwhile. A new one of its name was not touched"
	case "bucket_not_empty":
		return "Stop the clients that are still writing, and repeat it for a new plan"
	}
	return "Repeat it for a new plan"
}
