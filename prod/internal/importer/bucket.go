package importer

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	s3client "granary/core/s3/client"
	"granary/prod/internal/storage/otherstore"
)

// ErrVersionedSource means that a source's old versions cannot be imported while clients use the destination
// (Importer.Shared), because they would read those versions.
var ErrVersionedSource = errors.New("clients would read old versions while they are copied")

// inspectSource reads the source's software, clock, versioning state and object lock state.
func (i *Importer) inspectSource(ctx context.Context, m *BucketTask) error {
	m.remote, _ = m.From.(*Bucket)
	if m.remote == nil {
		return nil
	}
	m.remote.CountsTags = true
	h, err := m.remote.HeadBucket(ctx, nil)
	if e := new(s3client.Error); errors.As(err, &e) && IsPermanentError(err) {
		h = e.Header // the following requests report the reason, which a response to HEAD lacks
	} else if err != nil {
		return err
	}

	if date, err := http.ParseTime(h.Get("Date")); err == nil {
		m.clockLead = max(time.Until(date), 0)
	}
	m.server = h.Get("Server")
	m.remote.isVersitygw = m.server == versitygwServer
	m.versioning, err = m.remote.VersioningStatus(ctx)
	switch {
	case err == nil && m.versioning == "":
		return nil
	case !i.Latest && hasCode(err, "AccessDenied"):
		return fmt.Errorf("%w. Allow that, or import only the current versions with --latest --skip settings,locks",
			err)
	case err != nil && (!i.Latest || !IsPermanentError(err) || s3client.IsNotFound(err)):
		return err
	case err != nil && !i.skipsSetting(propertyVersioning):
		m.report.addOmission(propertyVersioning, "could not be read: %v", err)
	}

	m.versions = !i.Latest
	if m.versions && i.Shared {
		return ErrVersionedSource
	}
	if i.skips(propertyLocks) {
		return nil
	}
	if m.locks, err = m.remote.ObjectLockEnabled(ctx); IsPermanentError(err) {
		m.report.addOmission(propertyLocks, "the object lock configuration could not be read: %v", err)
		return nil
	}
	return err
}

// prepareBucket creates the destination bucket if it is missing, and configures it for the copies.
func (i *Importer) prepareBucket(ctx context.Context, m *BucketTask) error {
	if dir, ok := m.From.(*DirectorySource); ok && !i.skips(propertyStoreCheck) {
		if err := otherstore.CheckTree(ctx, dir.Root); err != nil {
			return permanentError{fmt.Errorf("%w\nTo copy these internal files as they are, add --skip %s", err,
				propertyStoreCheck)}
		}
	}
	if err := i.inspectSource(ctx, m); err != nil {
		return err
	}
	current, err := m.To.VersioningStatus(ctx)
	exists := !s3client.IsNotFound(err)
	if !exists {
		err = m.To.CreateBucket(ctx)
	} else if err == nil {
		err = refuseAlias(ctx, m.To)
	}
	if err == nil && current == "" {
		err = m.avoidSuspension(ctx)
	}
	if err == nil && exists && current != s3client.VersioningEnabled {
		err = i.checkVersioningMayBeEnabled(m)
	}
	m.dates = !i.skips(propertyDates)
	if err == nil && m.dates {
		err = i.checkDatesCanBeKept(ctx, m)
	}
	if err == nil {
		err = i.loadState(ctx, m)
	}
	if err == nil {
		err = m.detectFailback(ctx)
	}
	if err == nil && i.Reopen && m.hasEnded() {
		err = i.reopenMove(ctx, m)
	}
	m.isFinished = m.hasEnded() && !m.copyAbsent && !i.Reopen
	m.syncsTags, m.checksHeaders = i.SyncTags, m.remote != nil && (i.SyncTags || i.verifiesTags(m))

	if err == nil && (m.versions || m.locks) && !m.isFinished {
		err = i.prepareVersioning(ctx, m, current)
	}
	if err == nil && m.locks && !m.isFinished {
		err = enableObjectLock(ctx, m.To)
	}
	if err == nil && !m.versions {
		err = i.importVersioning(ctx, m)
	}
	if err != nil {
		return err
	}
	return errors.Join(m.loadExtraKeys(), i.importSettings(ctx, m, beforeCopy), i.saveAppliedSettings(ctx, m))
}

// refuseAlias fails if the destination's name is an alias. It may stand for the source, which would then pass for its
// own copy.
func refuseAlias(ctx context.Context, to *Bucket) error {
	_, h, err := to.GetSubresource(ctx, "versioning")
	if own := h.Get(s3client.HeaderAliasOf); own != "" {
		return errAliasAsDestination(to.Name, own)
	}
	if s3client.IsUnsupported(err) {
		return nil
	}
	return err
}

func errAliasAsDestination(alias, own string) error {
	return permanentError{fmt.Errorf("%s is an alias of the bucket %s here: import into that bucket, or free the "+
		"name with granary bucket unalias %[1]s", alias, own)}
}

// prepareVersioning gives the destination, whose versioning status is current, the status for copying versions.
func (i *Importer) prepareVersioning(ctx context.Context, m *BucketTask, current string) error {
	if m.versioning == s3client.VersioningSuspended && !m.locks && !i.skipsSetting(propertyVersioning) {
		err := m.setVersioning(ctx, current, s3client.VersioningSuspended)
		if !IsPermanentError(err) {
			m.nulls = new(nullVersionCopier)
			return err
		}
		// The bucket may need versioning for a trash or for locks. importVersioning reports that at the end.
	}
	return m.setVersioning(ctx, current, s3client.VersioningEnabled)
}

// checkVersioningMayBeEnabled refuses an import that needs versioning in an existing bucket whose versioning state it
// was told to leave alone. Versioning cannot be switched off again.
func (i *Importer) checkVersioningMayBeEnabled(m *BucketTask) error {
	var flags []string
	if m.versions {
		flags = append(flags, "--latest")
	}
	if m.locks {
		flags = append(flags, "--skip locks")
	}
	if len(flags) == 0 || !i.skipsSetting(propertyVersioning) {
		return nil
	}
	return permanentError{fmt.Errorf("the source is versioned, but versioning is not enabled here, and --skip keeps "+
		"it so: add %s, or enable versioning first", strings.Join(flags, " "))}
}

// checkDatesCanBeKept checks that the destination accepts modification dates, and has no lifecycle rules of
// its own that would expire the objects as they arrive.
func (i *Importer) checkDatesCanBeKept(ctx context.Context, m *BucketTask) error {
	_, err := m.To.HeadBucket(ctx, m.addDate(http.Header{}, &s3client.Version{}))
	if IsPermanentError(err) {
		return fmt.Errorf("the access key may not set modification dates: use one that was created with "+
			"--set-dates, or add --skip dates (%w)", err)
	} else if err != nil {
		return err
	}
	if i.ApplyRules {
		return nil
	}

	here, err := readSetting(ctx, m.To, &lifecycleSetting)
	if err != nil {
		return fmt.Errorf("check for lifecycle rules, which would act on the imported dates (--apply-rules "+
			"omits this check): %w", err)
	}
	if !strings.Contains(here.canonical, "Expiration") {
		return nil
	}

	if m.remote != nil { // equal rules were confirmed by an earlier run
		there, err := readSetting(ctx, m.remote, &lifecycleSetting)
		if err == nil && there.canonical == here.canonical {
			return nil
		}
	}
	return permanentError{errors.New("its lifecycle rules would expire objects by their imported dates while " +
		"they arrive: remove the rules, accept that with --apply-rules, or add --skip dates")}
}

func enableObjectLock(ctx context.Context, b *Bucket) error {
	enabled, err := b.ObjectLockEnabled(ctx)
	if err == nil && !enabled {
		_, err = b.PutSubresource(ctx, "object-lock",
			[]byte("<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"))
	}
	if err != nil {
		return fmt.Errorf("enable object lock, which the source has (--skip locks imports without it): %w", err)
	}
	return nil
}

// importVersioning gives the destination the source's versioning state. If old versions are imported, it must
// run afterwards, since a suspended bucket would keep only the last.
func (i *Importer) importVersioning(ctx context.Context, m *BucketTask) error {
	if m.versioning == "" || m.staysUnversioned || m.isFinished || i.skipsSetting(propertyVersioning) {
		return nil
	}
	current, err := m.To.VersioningStatus(ctx)
	if err == nil {
		err = m.setVersioning(ctx, current, m.versioning)
	}
	return m.report.recordSetting(propertyVersioning, err)
}

// setVersioning changes the destination's versioning status from current to want. A bucket reads as versioned even if
// that change was interrupted, and a copy could then replace an object without keeping it. Each run therefore requests
// the status at least once.
func (t *BucketTask) setVersioning(ctx context.Context, current, want string) error {
	isRepetition := current == want
	if isRepetition && t.versioningSent == want {
		return nil
	}

	t.versioningSent = "" // a request that fails may still take effect
	err := t.To.SetVersioning(ctx, want)
	if isRepetition && IsPermanentError(err) { // the key may only write objects, or the bucket has a trash
		t.report.addUnverified("that the request which set the versioning state here has finished: %v", err)
	} else if err != nil {
		return err
	}
	t.versioningSent = want
	return nil
}

// finishBucket completes the report of a bucket whose objects have been compared, and imports the settings that
// depend on the result.
func (i *Importer) finishBucket(ctx context.Context, m *BucketTask) error {
	i.reportDepartures(m)
	i.summarizeTally(m)
	if m.isMinIO() { // no comparison can find such keys, because MinIO has stored them without the slash
		m.report.addNote("MinIO ignores a leading slash in a key, and granary does not: an application that " +
			"asks for /media/a.png must ask for media/a.png here")
	}
	err := i.checkKeyCount(ctx, m)
	if err == nil && m.versions {
		err = i.importVersioning(ctx, m)
	}
	// The state precedes the rules, so that no later run applies them again, however this one ends.
	if err == nil && i.ApplyRules && i.objectsMatch(&m.report) {
		err = i.finishMove(ctx, m)
	}
	if err == nil {
		err = i.importSettings(ctx, m, afterComparison, afterConfirmation, never)
	}
	if err == nil && m.garage != nil {
		err = i.finishGarageBucket(ctx, m)
	}
	m.report.Complete = i.objectsMatch(&m.report) && len(m.report.NotImported) == 0
	if err == nil && i.Shared && m.report.Complete { // the caller then disables read-through
		err = i.finishMove(ctx, m)
	}
	return errors.Join(err, i.saveAppliedSettings(ctx, m))
}
