package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"

	"granary/core/api/admin/bucketapi"
	"granary/core/mail"
	"granary/prod/internal/backup/repository"
)

// mailRecord describes a file of a mail.Archive.
type mailRecord struct {
	Name    string               `json:"name"`
	Size    int64                `json:"size"`
	Content repository.ContentID `json:"content"`
}

func (r *mailRecord) bucket() string {
	bucket, _, _ := strings.Cut(r.Name, "/")
	return bucket
}

func (r *mailRecord) isMessage() bool { return path.Base(path.Dir(r.Name)) == "messages" }

// unreadMail has the objects of mail, as BUCKET/KEY, that a run has failed to reread. The value is true if an object is
// known to be lost. The next run tries them again.
type unreadMail map[string]bool

func (c *creation) writeUnreadMail() error {
	if len(c.unreadMail) == 0 {
		return nil
	}
	return writeValue(c.writer, mailUnreadFile, c.unreadMail)
}

// mailArchive implements mail.Archive for the files of one run. Deleting a file leaves earlier runs unchanged.
type mailArchive struct {
	repo     *repository.Repository
	progress *Progress
	writer   *repository.Writer // nil during a restore

	mu      sync.Mutex
	log     *fileWriter                       // lists the new files, for resuming from a checkpoint
	folders map[string]map[string]*mailRecord // by folder and base name
}

func (a *mailArchive) addFile(r *mailRecord) {
	folder := path.Dir(r.Name)
	if a.folders == nil {
		a.folders = map[string]map[string]*mailRecord{}
	}
	if a.folders[folder] == nil {
		a.folders[folder] = map[string]*mailRecord{}
	}
	a.folders[folder][path.Base(r.Name)] = r
}

// Put implements mail.Archive. The file becomes durable with the run.
func (a *mailArchive) Put(ctx context.Context, name string, content []byte) (err error) {
	r := &mailRecord{Name: name, Size: int64(len(content))}
	if r.Content, err = a.writer.WriteContent(ctx, bytes.NewReader(content), r.Size); err != nil {
		return err
	}
	a.progress.Entries.Add(1)
	a.progress.Bytes.Add(r.Size)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.addFile(r)
	return a.log.Encode(r)
}

// Get implements mail.Archive. A damaged file counts as missing.
func (a *mailArchive) Get(ctx context.Context, name string) (content []byte, err error) {
	a.mu.Lock()
	r := a.folders[path.Dir(name)][path.Base(name)]
	a.mu.Unlock()
	if r == nil {
		return nil, nil
	}
	f, err := a.repo.OpenContent(ctx, r.Content)
	if err == nil {
		defer f.Close()
		content, err = io.ReadAll(countingReader{f, a.progress})
	}
	if isDamaged(err) {
		return nil, nil
	}
	return content, err
}

// List implements mail.Archive.
func (a *mailArchive) List(_ context.Context, folder string) ([]string, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Keys(a.folders[folder])), nil
}

// Delete implements mail.Archive.
func (a *mailArchive) Delete(_ context.Context, name string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.folders[path.Dir(name)], path.Base(name))
	return nil
}

// saveMail runs the mail backup on a copy of the previous run's archive, and sets c.mailBuckets. A bucket that the
// archive lacks, such as one without an entry in the directory, is later saved like any other.
func (c *creation) saveMail(ctx context.Context, buckets []bucketapi.Bucket) error {
	if !slices.ContainsFunc(buckets, func(b bucketapi.Bucket) bool {
		return b.Name == mail.DirectoryBucket && b.Owner == mail.AccessKeyID
	}) {
		if len(c.earlier) > 0 && c.earlier[0].summary.Messages > 0 {
			c.reportShrinkage(mail.DirectoryBucket, c.earlier[0].Run)
		}
		return nil
	}
	if c.Exclude.matches(mail.DirectoryBucket, "") {
		for _, b := range buckets {
			c.mailBuckets[b.Name] = b.Owner == mail.AccessKeyID
		}
		return nil
	}

	if slices.ContainsFunc(c.Exclude.Paths, func(s Selector) bool { return s.Bucket == mail.DirectoryBucket }) {
		return errors.New("it can be excluded only as a whole, with --exclude mail")
	}

	archive, previous, err := c.loadMailArchive(ctx)
	if err != nil {
		return err
	}
	store, err := c.cluster.OpenMail()
	if err != nil {
		return err
	}
	users, backupErr := store.BackUp(ctx, archive, 1)
	if backupErr != nil {
		c.report.Unsaved.Addf("mail: %v", backupErr)
	}
	isListed := map[string]bool{mail.DirectoryBucket: true}
	for _, u := range users {
		isListed[u.Bucket] = true
		for _, problem := range u.Problems {
			c.report.Unsaved.Addf("mail of %s: %s", cmp.Or(u.Address, u.Bucket), problem)
		}
		for _, note := range u.Notes {
			c.report.Notes.Addf("mail of %s: %s", cmp.Or(u.Address, u.Bucket), note)
		}
	}
	if err := errors.Join(checkCanContinue(ctx, c.cluster), archive.log.Close()); err != nil {
		return err
	}

	// The mail of a removed user stays only in the earlier runs.
	var files []*mailRecord
	for _, folder := range archive.folders {
		for _, r := range folder {
			isUserRemoved := backupErr == nil && !isListed[r.bucket()]
			if !isUserRemoved {
				files = append(files, r)
			}
		}
	}
	c.report.Mail = &MailReport{Users: len(users)}
	c.checkMailShrinkage(files, previous)
	return c.writeMailFiles(files, previous)
}

// loadMailArchive returns an archive with the intact files of the previous run and the messages of interrupted
// attempts, and the names of the previous run's messages. It also sets c.earlierUnreadMail.
func (c *creation) loadMailArchive(ctx context.Context) (a *mailArchive, previous map[string]bool, err error) {
	a, previous = &mailArchive{repo: c.repo, writer: c.writer, progress: c.Progress}, map[string]bool{}
	if a.log, err = createFile(c.writer, mailLogFile); err != nil {
		return nil, nil, err
	}
	file, newest := mailFile, c.previousRun()
	for unread, err := range readEarlier[unreadMail](ctx, c, newest, mailUnreadFile) {
		if err != nil {
			return nil, nil, err
		}
		c.earlierUnreadMail = *unread
	}
	for _, run := range append([]repository.Run{newest}, c.checkpoints...) {
		for r, err := range readEarlier[mailRecord](ctx, c, run, file) {
			if err != nil {
				return nil, nil, err
			}
			if file == mailFile && r.isMessage() {
				previous[r.Name] = true
			}
			if ok, err := c.writer.HasContent(ctx, r.Content); err != nil {
				return nil, nil, err
			} else if ok && (file == mailFile || r.isMessage()) {
				a.addFile(r)
			}
		}
		file = mailLogFile
	}
	return a, previous, nil
}

func (c *creation) writeMailFiles(files []*mailRecord, previous map[string]bool) error {
	manifest, err := createFile(c.writer, mailFile)
	if err != nil {
		return err
	}
	slices.SortFunc(files, func(a, b *mailRecord) int { return strings.Compare(a.Name, b.Name) })
	counts := c.report.Mail
	for _, r := range files {
		c.mailBuckets[r.bucket()] = true
		counts.Bytes += r.Size
		if r.isMessage() {
			counts.Messages.count(previous[r.Name], true, false)
			delete(previous, r.Name)
		}
		entry := repository.Entry{Path: r.Name, Size: r.Size, Content: r.Content}
		if err := errors.Join(manifest.Encode(r), c.writer.Tree("mail").Add(entry)); err != nil {
			return err
		}
	}
	counts.Messages.Removed = int64(len(previous))
	c.report.Messages, c.report.Bytes = counts.Messages.Total, counts.Bytes
	return manifest.Close()
}

// SelectsMail reports whether s names the run's mail.
func (r *Restore) SelectsMail(s Selector) bool {
	return r.Report.Mail != nil && s.Bucket == mail.DirectoryBucket
}

// restoreMail restores the mail users that a new cluster lacks, with their passwords.
func (r *Restore) restoreMail(ctx context.Context, cluster Cluster) error {
	archive, err := r.openMailArchive(ctx, r.Run)
	if err != nil {
		return r.tolerateDamage("mail", err)
	}
	store, err := cluster.OpenMail()
	if err != nil {
		return err
	}
	o := mail.RestoreOptions{NewCluster: true}
	for _, run := range r.Later {
		if later, err := r.openMailArchive(ctx, run); err == nil {
			o.Later = append(o.Later, later)
		} else if isDamaged(err) {
			r.Result.Notes.Addf("mail: the revocations that only run %d records are unknown: %v", run.Number, err)
		} else if !errors.Is(err, fs.ErrNotExist) { // a run without mail shows no revocation
			return err
		}
	}
	users, err := store.Restore(ctx, archive, o)
	if err != nil {
		r.Result.Failures.Addf("mail: %v", err)
	}
	for _, u := range users {
		for _, problem := range u.Problems {
			r.Result.Failures.Addf("mail of %s: %s", u.Address, problem)
		}
		for _, note := range u.Notes {
			r.Result.Notes.Addf("mail of %s: %s", u.Address, note)
		}
		if !u.Snapshot.IsZero() {
			r.Result.MailUsers.Restored++
		} else if len(u.Problems) == 0 {
			r.Result.MailUsers.Unchanged++
		}
	}
	return checkCanContinue(ctx, cluster)
}
