package clustercmd

import (
	"fmt"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/route"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/statuscmd"
)

type nodeMergeReplicasCmd struct {
	Yes          bool `help:"Confirm the loss of recent writes, deletions, revocations and object locks."`
	SkipSnapshot bool `help:"Merge without first taking a metadata snapshot on every node."`
}

// Run approves a merge of the replicas, once every node has taken a snapshot.
func (c nodeMergeReplicasCmd) Run(a *app.App) error {
	request := clusterapi.MergeRequest{Yes: c.Yes, SkipSnapshot: c.SkipSnapshot}
	for { // the node paces this loop: it responds early only if the merge has started
		var result clusterapi.MergeResult
		if err := app.Call(a, admin.MergeReplicas, request, &result); err != nil {
			return err
		}
		if result.Started {
			return a.PrintResult(result, func() { a.Printf("%s%s", mergeStartedNotice, statuscmd.RollbackNotice) })
		}
		fmt.Fprintf(a.Err, "waiting for the snapshots of %s\n", strings.Join(result.WaitingFor, ", "))
	}
}

const mergeStartedNotice = `The replicas are being merged. Keep all nodes running.
granary status shows when they serve again.
Recent writes, deletions, legal holds and extensions of retention may have been lost: repeat them.
Lifecycle rules and bucket replication are paused until you run granary node confirm-recovery.
Find objects whose blocks did not survive with granary verify --full --wait.
`

type nodeConfirmCmd struct {
	Incomplete bool `help:"Only give up an unfinished init --from, and serve clients with what it has restored."`
	Yes        bool `help:"With --incomplete, do not ask for confirmation."`
}

const incompleteRestoreWarning = "files that had been deleted or replaced can be exposed again, also through public " +
	"buckets and share links, because their histories are only partly restored.\nThe restore cannot be resumed, the " +
	"settings of replication and read-through are erased, and backups need a new destination"

// Run resumes the jobs that a merge, a restore or the loss of a node has paused, and verifies all data.
func (c nodeConfirmCmd) Run(a *app.App) error {
	if c.Incomplete {
		if !c.Yes && !a.AskToContinue(incompleteRestoreWarning) {
			return fmt.Errorf("%s.\nNothing was changed. To give up the restore, add --yes", incompleteRestoreWarning)
		}
		return app.CallAndPrintSuccess(a, admin.FinishRestore, backupapi.FinishRestoreRequest{Incomplete: true},
			"the cluster serves clients with the data that has been restored\n"+
				"Deleted files can be exposed: review public buckets and share links\n"+
				"Set bucket replication and read-through again, and check quotas and notifications\n"+
				"Background jobs stay paused until you run granary node confirm-recovery\n")
	}
	if err := app.Call(a, admin.ConfirmMerge, nil, nil); err != nil {
		return err
	}
	verification := "All data is being verified: see granary verify --last"
	if err := app.Call(a, admin.StartVerification, repairapi.VerifyRequest{Full: true}, nil); err != nil {
		verification = fmt.Sprintf("The verification has not started: %v. Run granary verify --full", err)
	}
	return a.PrintResult(route.EmptyResponse{}, func() {
		a.Printf("lifecycle rules and bucket replication are resumed\n%s\n"+
			"Replication sends only changes. To compare all objects, repeat the command that set each destination\n"+
			"It keeps what is newer there. To get that back, use granary import --copy-absent\n",
			verification)
	})
}
