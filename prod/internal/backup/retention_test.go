package backup

import (
	"testing"
	"time"

	"granary/prod/internal/backup/repository"
	"granary/sim/testtier"
)

// retentionAfterJob makes a run as a job does, and returns the retention that the backup has afterwards.
func (f *fixture) retentionAfterJob(request RetentionRequest) repository.Retention {
	f.t.Helper()
	f.options.Job = &JobSettings{Retention: request}
	f.createCompleteRun()
	f.options.Job = nil
	f.reopen()
	stored, err := f.repo.Retention(f.t.Context())
	f.must(err)
	return stored
}

func (f *fixture) recoverCluster() {
	f.fakeCluster = f.restoreAll()
	f.config.RestoredFrom = []string{"A"}
}

func TestJobOnlyLengthensRetention(t *testing.T) {
	f := newFixture(t)
	f.expectEqual("a new backup", f.retentionAfterJob(RetentionRequest{Keep: new(7)}), "--keep 7 --keep-monthly 12")
	f.expectEqual("fewer runs, but more months",
		f.retentionAfterJob(RetentionRequest{Keep: new(1), KeepMonthly: new(24)}), "--keep 7 --keep-monthly 24")
	f.recoverCluster()
	f.expectEqual("the defaults", f.retentionAfterJob(RetentionRequest{}), "--keep 7 --keep-monthly 24")
}

func TestRecoveredJobAssumesNoRetention(t *testing.T) {
	f := newFixture(t)
	f.createCompleteRun()
	f.recoverCluster()

	var none repository.Retention
	f.expectEqual("the first job", f.retentionAfterJob(RetentionRequest{}), none)
	f.expectEqual("after a run of its own", f.retentionAfterJob(RetentionRequest{Keep: new(5)}), none)
	f.expectEqual("with both values", f.retentionAfterJob(RetentionRequest{Keep: new(5), KeepMonthly: new(0)}),
		"--keep 5 --keep-monthly 0")
}

func TestDefaultsMustExplainExistingRuns(t *testing.T) {
	testtier.SkipSlow(t)
	original := defaultRetention
	defaultRetention = repository.Retention{Keep: 2}
	defer func() { defaultRetention = original }()

	for formerKeep, want := range map[int]repository.Retention{2: defaultRetention, 365: {}} {
		f := newFixture(t)
		f.options.Now = func() time.Time { return time.Now().Add(-time.Hour) }
		for range 3 {
			f.createCompleteRun()
		}
		_, err := f.repo.Prune(t.Context(), formerKeep)
		f.must(err)

		f.options.Now = func() time.Time { return time.Now().Add(time.Hour) }
		f.createCompleteRun() // as the owner does before an upgrade
		f.expectEqual("the stored retention", f.retentionAfterJob(RetentionRequest{}), want)
	}
}
