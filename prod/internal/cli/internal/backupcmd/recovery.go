package backupcmd

import (
	"bufio"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/store/identity"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/system/durable"
)

// The files that a recovery leaves in the data directory, for the owner. The node never reads them.
const (
	restoredConfigName  = "restored-granary.toml"
	restoredMappingName = "restored-version-ids.jsonl"
)

// RecoveryFlags are the flags of granary init that go with --from.
type RecoveryFlags struct {
	At           string `placeholder:"TIME" help:"With --from: a run's number, or the last up to a time or date's end."`
	Key          string `placeholder:"KEY" help:"With --from: access key of a backup on an S3 endpoint."`
	BackupRegion string `placeholder:"REGION" help:"With --from: region of that endpoint."`
	Yes          bool   `help:"With --from: restore even an incomplete run, or without encryption."`
}

// Recovery restores a backup, or a file with only the configuration, into a new cluster.
type Recovery struct {
	Config *backupapi.Backup

	flags RecoveryFlags
	id    string // of the run or file
	// disabled lists the credentials, and the access to buckets, that a later run has revoked or changed.
	disabled []backupapi.Credential
	// The remaining fields are nil for a file.
	repo *repository.Repository
	runs []repository.Run
	run  *backup.Restore
}

// OpenRecovery opens a backup or a file. The caller must close the result.
func OpenRecovery(a *app.App, location string, flags RecoveryFlags) (r *Recovery, err error) {
	r = &Recovery{flags: flags}
	if info, err := os.Stat(location); err == nil && !info.IsDir() {
		if flags != (RecoveryFlags{Yes: flags.Yes}) {
			return nil, app.UsageError(errors.New("--at, --key and --backup-region do not apply to a file"))
		}
		if r.Config, err = readConfigFile(a, location); err != nil {
			return nil, err
		}
		entries, err := json.Marshal(r.Config.Entries)
		r.id = fmt.Sprintf("%x", sha256.Sum256(entries))
		return r, err
	}

	d := Destination{Location: location, Key: flags.Key, Region: flags.BackupRegion}
	if r.repo, err = d.openRepository(a, readOnly); err != nil {
		return nil, err
	}
	if r.run, r.runs, err = d.openRun(a, r.repo, flags.At); err != nil {
		r.Close()
		return nil, err
	}
	r.Config, r.id = r.run.Config, string(r.run.Run.ID)
	if err := r.applyLaterRevocations(a); err != nil {
		r.Close()
		return nil, err
	}
	a.PrintfUnlessJSON("Using %s (%s).\n", describeRun(r.run.Run), describeState(r.run.Run))
	printExclusions(a, r.run.Report)
	printRunNotes(a, r.run.Report)
	if settings, err := loadStoredSettings(a, r.repo); err != nil {
		printWarning(a, "the settings of the backup's job could not be read: "+err.Error())
	} else {
		d.printStoredSettings(a, settings)
	}
	return r, nil
}

// applyLaterRevocations disables the credentials that any later run lacks or has changed, and the access to buckets
// that it lacks. It takes nothing else from those runs, because a thief may have made the change.
func (r *Recovery) applyLaterRevocations(a *app.App) error {
	var later []*backupapi.Backup
	for _, run := range slices.Backward(r.runs) {
		if run.ID == r.run.Run.ID {
			break
		}
		r.run.Later = append(r.run.Later, run)
		config, err := backup.ReadConfig(a.Ctx, r.repo, run)
		if errors.Is(err, repository.ErrDamaged) {
			printWarning(a, fmt.Sprintf("the revocations that only %s records are unknown: %v", describeRun(run), err))
		} else if err != nil {
			return fmt.Errorf("read the revocations in %s: %w", describeRun(run), err)
		} else {
			later = append(later, config)
		}
	}
	var err error
	if r.disabled, err = r.Config.DisableRevoked(later); err != nil {
		return err
	}
	return r.closeBucketsWithWithdrawnObjects(a)
}

// closeBucketsWithWithdrawnObjects blocks the public access to each bucket that would publish a withdrawn object again.
func (r *Recovery) closeBucketsWithWithdrawnObjects(a *app.App) error {
	for i, entry := range r.Config.Entries {
		if len(r.run.Later) == 0 || entry.Bucket == "" {
			continue
		}
		b, err := entry.DecodeBucket()
		if err != nil {
			return err
		}
		key, err := r.run.FindWithdrawnPublicObject(a.Ctx, &b)
		if err != nil {
			return err
		}
		if key == "" {
			continue
		}
		withdrawn, err := r.Config.Entries[i].WithdrawAccess(backupapi.BackupEntry{})
		if err != nil {
			return err
		}
		for _, c := range withdrawn {
			c.Name += fmt.Sprintf(" (it has files that were deleted or replaced later, such as %q)", key)
			r.disabled = append(r.disabled, c)
		}
	}
	return nil
}

// Close releases the backup's lease and memory, since the process may go on as the node. It can be called again.
func (r *Recovery) Close() {
	if r.repo != nil {
		r.repo.Close()
	}
	*r = Recovery{}
}

// Origin returns the value that marks a new cluster as the target of this recovery.
func (r *Recovery) Origin() *clusterapi.BackupOrigin { return r.Config.Origin(r.id) }

// ConfirmRisks asks before an incomplete run is restored, or an encrypted cluster on a node without encryption.
func (r *Recovery) ConfirmRisks(a *app.App, isEncrypted bool) error {
	var risks []string
	if r.Config.Encrypted && !isEncrypted {
		risks = append(risks, "the cluster was encrypted at rest, but this node has no encryption.key_file")
	}
	if r.run != nil && !r.run.Run.Complete {
		printMessages(a, "not in this run", &r.run.Report.Unsaved)
		printMessages(a, "lost before this run", &r.run.Report.Losses)
		risk := describeRun(r.run.Run) + " is incomplete"
		for _, run := range slices.Backward(r.runs) {
			if run.Complete {
				risk += fmt.Sprintf(", unlike %s (--at %d)", describeRun(run), run.Number)
				break
			}
		}
		risks = append(risks, risk)
	}
	if r.run != nil && len(r.run.Report.Excluded.Paths) > 0 {
		risks = append(risks, "the run has left out "+r.run.Report.Excluded.String())
	}
	return confirmRisks(a, r.flags.Yes, risks)
}

// CheckNode returns an error if a node has a cluster, unless that is an unfinished restore of this run. The node
// enforces the same rule, but cannot name the run.
func (r *Recovery) CheckNode(s statusapi.Status) error {
	isRestoringThisRun := s.Restore != nil && s.Restore.Run == r.id
	if s.Cluster == nil || isRestoringThisRun {
		return nil
	}
	for _, run := range r.runs {
		if s.Restore != nil && s.Restore.Run == string(run.ID) {
			return fmt.Errorf("this node has begun to restore %s: resume with --at %d, or use an empty data directory",
				describeRun(run), run.Number)
		}
	}
	return errors.New("this node already belongs to a cluster, and --from only creates new ones. If it is stopped, " +
		"start its service, or granary server.\nGet files back with granary backup restore. For another cluster, use " +
		"an empty data directory, or see granary help node reset")
}

// Restore fills the new cluster, whose node has the status s, and opens it to clients.
func (r *Recovery) Restore(a *app.App, server *app.Client, s statusapi.Status) error {
	if a.Signals == nil { // otherwise this process is the node too, which the limit would slow down
		defer repository.LimitMemory()()
	}
	r.printCredentials(a)
	if err := r.saveNodeConfig(a, server.DataDir); err != nil {
		return err
	}

	var failure error
	if r.run != nil {
		if warning := describeLackOfSpace(r.run.Report.Bytes, s); warning != "" {
			printWarning(a, warning)
		}
		failure = errors.Join(r.restoreEntries(a, server, true), r.restoreContents(a, server, s.Storage.Encrypted))
	}
	// The settings are restored even after a failure, because the owner may open the cluster as it is.
	if err := errors.Join(failure, r.restoreEntries(a, server, false)); err != nil {
		return fmt.Errorf("%w\nRepeat the command to resume. To use the cluster as it is, with files that are "+
			"missing, outdated or were deleted, start the node and run: granary node confirm-recovery --incomplete",
			err)
	}
	finish := backupapi.FinishRestoreRequest{Incomplete: !r.isComplete()}
	if err := callWhenAvailable(a, server, admin.FinishRestore, finish, nil); err != nil {
		return err
	}
	a.PrintfUnlessJSON("Restored %v%s.\nReplication, expiry, webhooks and alerts are paused. Unless this is a "+
		"rehearsal, resume them with: granary node confirm-recovery\n", countEntries(r.Config.Entries),
		display.Choose(r.run == nil, ", without objects", ""))

	hasMailUsers := r.run != nil && r.run.Report.Mail != nil && r.run.Report.Mail.Users > 0
	if hasMailUsers && len(s.Mail) == 0 {
		printWarning(a, "the mail is restored, but this node does not serve or receive mail. Add the section [mail] "+
			"to its configuration, and restart it")
	}
	return nil
}

// describeLackOfSpace returns a warning if a run of the given size may not fit into the cluster, or else "". It is no
// error, because the size is that before compression, deduplication and erasure coding.
func describeLackOfSpace(runBytes int64, s statusapi.Status) string {
	remaining := runBytes
	if s.Stored != nil && s.Stored.Usage != nil { // the work of earlier attempts
		remaining -= s.Stored.Bytes + s.Stored.ItemBytes
	}
	if s.Space == nil || remaining <= s.Space.Free {
		return ""
	}
	return fmt.Sprintf("the backup may not fit: %s remain to be restored, but the cluster has %s of free space, "+
		"limited by node %s. Unless compression, deduplication or erasure coding saves the difference, the restore "+
		"will stop when that node is full. You can interrupt it, add a disk or raise the node's capacity, and repeat "+
		"this command to resume", display.Size(remaining), display.Size(s.Space.Free), s.Space.LimitedBy)
}

func (r *Recovery) isComplete() bool { return r.run != nil && r.run.Run.Complete }

// printCredentials uses standard error with --json, so that the list is never lost.
func (r *Recovery) printCredentials(a *app.App) {
	out := a.Out
	if a.JSON {
		out = a.Err
	}
	printList := func(heading string, all []backupapi.Credential) {
		if len(all) > 0 {
			fmt.Fprintf(out, "\n%s\n", heading)
		}
		for _, c := range all {
			fmt.Fprintf(out, "  %s %s\n", c.Kind, app.EscapeTerminalLine(c.Name))
		}
	}
	printList("These credentials will work again unless they have expired. If you revoked any of them after the "+
		"backup's last run, revoke them again once the restore has finished:",
		slices.DeleteFunc(r.Config.Credentials(), func(c backupapi.Credential) bool {
			return slices.Contains(r.disabled, c)
		}))
	var groups, buckets, others []backupapi.Credential
	for _, c := range r.disabled {
		if c.Kind == identity.KindGroup.String() {
			groups = append(groups, c)
		} else if c.Kind == backupapi.KindBucket {
			buckets = append(buckets, c)
		} else {
			others = append(others, c)
		}
	}
	printList("A later run lacks these groups or has changed them, so they are restored with their old policies, "+
		"but without scope and trust rules. Correct them before people sign in or you enable their members:", groups)
	printList("A later run lacks these credentials or has changed them or their groups, so they are restored "+
		"disabled, with their old secrets. To use one, replace its secret, and run granary key enable or granary "+
		"user enable. Create tokens and share links, and set identity providers again:", others)
	printList("A later run has withdrawn or changed this access, so only what all those runs allow is restored. "+
		"Review it with granary bucket info:", buckets)
}

func (r *Recovery) saveNodeConfig(a *app.App, dataDir string) error {
	if r.Config.ConfigFile == "" {
		return nil
	}
	path := filepath.Join(dataDir, restoredConfigName)
	a.PrintfUnlessJSON("The former node's configuration is not applied. Review it in %s\n", path)
	return durable.WriteFile(path, []byte(r.Config.ConfigFile), func(string) error { return nil })
}

// restoreContents restores the objects, items and mail, and writes the mapping of version IDs.
func (r *Recovery) restoreContents(a *app.App, server *app.Client, isEncrypted bool) error {
	path := filepath.Join(server.DataDir, restoredMappingName)
	stop := showProgress(a, &r.run.Progress)
	err := durable.WriteStream(path, func(w io.Writer) error {
		buffer := bufio.NewWriter(w)
		r.run.MapVersion = func(m backup.VersionMapping) error {
			if isEncrypted { // the file is not
				m.Bucket, m.Key = "", ""
			}
			return json.NewEncoder(buffer).Encode(m)
		}
		return errors.Join(r.run.RestoreAll(a.Ctx, newAdminCluster(a, server)), buffer.Flush())
	})
	stop()
	if err != nil {
		return err
	}
	if a.JSON {
		printMessages(a, "note", &r.run.Result.Notes)
	} else {
		printRestoreResult(a, "Versions", &r.run.Result)
		a.Printf("Left out: incomplete uploads and causality tokens. The new version IDs are in %s\n", path)
	}
	if failures := &r.run.Result.Failures; failures.Count > 0 {
		return fmt.Errorf("the restore had %s, such as: %s", display.Count(failures.Count, "failure"),
			failures.First[0])
	}
	return nil
}

// restoreEntries restores the identities, buckets and settings; see backupapi.BackupEntry.Prepare. It skips the
// entries that the cluster refuses, and then returns their errors.
func (r *Recovery) restoreEntries(a *app.App, server *app.Client, prepare bool) (refused error) {
	for _, entry := range slices.Concat(r.Config.Deletions, r.Config.Entries) {
		var result backupapi.RestoreResult
		entry.Prepare = prepare
		err := callWhenAvailable(a, server, admin.RestoreBackupEntry, entry, &result)
		if err == nil && !prepare {
			err = r.restoreUnlistedKeys(a, server, entry.Bucket)
		}
		if _, ok := errors.AsType[*route.Error](err); ok {
			refused = errors.Join(refused, fmt.Errorf("not restored: %s: %v", entry.Name(), err))
		} else if err != nil {
			return errors.Join(refused, err)
		}
		if prepare {
			continue
		}
		if to := result.ReplicatedTo; to != nil && !r.isComplete() {
			a.PrintfUnlessJSON("Replication of %s is disabled. Its replicated objects are in %s/%s/%s\n", entry.Bucket,
				strings.TrimSuffix(to.Endpoint, "/"), to.Bucket, to.Prefix)
			continue
		}
		for _, note := range result.Notes {
			a.PrintfUnlessJSON("note: %s\n", note)
		}
	}
	return refused
}

// restoreUnlistedKeys restores the keys that a resumed import must copy although their source does not list them.
func (r *Recovery) restoreUnlistedKeys(a *app.App, server *app.Client, bucket string) error {
	for _, key := range r.Config.UnlistedKeys[bucket] {
		entry := backupapi.BackupEntry{Bucket: bucket, UnlistedKey: key}
		if err := callWhenAvailable(a, server, admin.RestoreBackupEntry, entry, nil); err != nil {
			return err
		}
	}
	return nil
}

// callWhenAvailable repeats an operation for as long as the cluster is unavailable.
func callWhenAvailable[In, Out any](a *app.App, server *app.Client, op route.Operation[In, Out], in In,
	out *Out) error {
	for ; ; a.SleepPollInterval() {
		err := op.Call(a.Ctx, server, in, out)
		if e, ok := errors.AsType[*route.Error](err); !ok || e.Status != http.StatusServiceUnavailable {
			return err
		}
	}
}
