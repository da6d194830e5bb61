package backupcmd

import (
	"fmt"
	"slices"

	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/core/service/backuplog"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// unreviewedDamage is the finding of a command that has met damage, but could not determine which runs it affects.
const unreviewedDamage = "some of its files are missing, changed or unreadable"

// reviewDamage follows a run or a prune. If there may be damage that the cluster has not heard of, or if its warning
// may be outdated, it finds out whether some run lacks content. A command that has not finished may not have dealt with
// the damage, so it cannot end the warning.
func (f *findings) reviewDamage(a *app.App, repo *repository.Repository, isFinished bool) {
	known := f.listKnownDamage(a)
	if slices.Contains(known, unrecordedDamage) {
		return
	}
	if isFinished {
		err := f.reviewRuns(a, repo, len(known) > 0)
		if err == nil {
			return
		}
		printWarning(a, "the next run or prune will repeat the search for damaged runs: "+err.Error())
	}
	if repo.HasFoundDamage() {
		f.setProblem(backuplog.TopicDamage, unreviewedDamage)
	}
}

// reviewRuns brings the warning about damage and the destination's receipt up to date. isWarning is whether the
// cluster has that warning now.
func (f *findings) reviewRuns(a *app.App, repo *repository.Repository, isWarning bool) error {
	receipt, hasReceipt := repo.LoadDamageReceipt(a.Ctx)
	if hasReceipt && receipt.Cluster != "" {
		hasReceipt = receipt.Cluster == fetchClusterID(a) // a recovered cluster starts without any warnings
	}
	mustReport := isWarning || !hasReceipt || repo.HasFoundDamage()
	if !mustReport && !receipt.IsReviewDue {
		return nil
	}

	damaged, err := repo.FindDamagedRuns(a.Ctx)
	if err != nil {
		return err
	}
	cluster := ""
	switch {
	case len(damaged) == 0:
		f.setProblem(backuplog.TopicDamage, "")
	case !mustReport && receipt.Covers(damaged):
		// The cluster has heard of this damage and no longer warns, so the owner has accepted it with backup forget.
		cluster = receipt.Cluster
	default:
		cluster = f.reportDamagedRuns(a, damaged)
		if cluster == "" {
			return nil
		}
	}
	_ = repo.SaveDamageReceipt(a.Ctx, cluster, damaged) // otherwise the next command repeats the review
	return nil
}

// reportDamagedRuns raises the warning at once. It returns the ID of the cluster if that now has the warning, or "".
func (f *findings) reportDamagedRuns(a *app.App, damaged []repository.DamagedRun) (cluster string) {
	text := fmt.Sprintf("%s cannot be restored in full, most recently run %d", display.Count(len(damaged), "run"),
		damaged[len(damaged)-1].Run.Number)
	printWarning(a, text)
	f.setProblem(backuplog.TopicDamage, text)

	// The command's final report repeats the finding, and explains any failure. A successful request is not enough
	// here, because the cluster ignores findings about a destination that it knows under another name, or not at all.
	err := f.sendReport(a)
	if err != nil || !slices.Contains(f.listKnownDamage(a), text) {
		return ""
	}
	return fetchClusterID(a)
}

// fetchClusterID returns "" if no cluster can be asked.
func fetchClusterID(a *app.App) string {
	var s statusapi.Status
	err := app.Call(a, admin.GetStatus, statusapi.StatusQuery{Brief: true}, &s)
	if err != nil || s.Cluster == nil {
		return ""
	}
	return s.Cluster.ID
}

// listKnownDamage returns the texts of the cluster's findings about damage in this backup.
func (f *findings) listKnownDamage(a *app.App) (texts []string) {
	for _, d := range listDestinations(a) {
		isThisDisk := d.Repository == f.Repository || d.Repository == ""
		for _, found := range d.Findings {
			isRelevant := isThisDisk || found.Text != unrecordedDamage
			if d.Destination == f.Destination && found.Topic == backuplog.TopicDamage && isRelevant {
				texts = append(texts, found.Text)
			}
		}
	}
	return texts
}
