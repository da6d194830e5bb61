package backup

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/system/durable"
)

// extrasFolder receives everything but the current objects. No bucket can have this name.
const extrasFolder = "_granary/"

// The names in extrasFolder.
const (
	extrasConfigFile     = extrasFolder + "granary.toml"
	extrasVersionsFolder = extrasFolder + "versions/"
	extrasMailFolder     = extrasFolder + "mail/"
)

// DirectoryOptions configures RestoreToDirectory.
type DirectoryOptions struct {
	Selector
	Replace  bool // overwrite existing files
	Versions bool // also write the noncurrent versions
}

// directory is the target of RestoreToDirectory.
type directory struct {
	*Restore
	DirectoryOptions
	root  *os.Root
	top   *os.File
	names *targetNames

	pending     []pendingFile
	syncedBytes int64 // Progress.Bytes at the last sync
	syncedAt    time.Time
}

// pendingFile is a file that is complete, but still has a temporary name.
type pendingFile struct{ name, temp string }

// The limits of the files that share one sync.
const (
	pendingFilesMax = 1000
	pendingBytesMax = 256 << 20
	pendingTimeMax  = 10 * time.Second // limits the downloads that a kill wastes on a slow line
)

// RestoreToDirectory writes the selected part of the run as files, and never writes outside dir:
//
//	BUCKET/KEY                       the current objects, named by repository.Namer
//	_granary/versions/BUCKET/KEY…    the noncurrent versions
//	_granary/k2v/BUCKET.jsonl        the input of granary k2v import
//	_granary/mail/                   the input of granary mail backup restore
//	_granary/granary.toml            the node's configuration
func (r *Restore) RestoreToDirectory(ctx context.Context, dir string, o DirectoryOptions) error {
	if err := durable.MkdirAll(dir); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	top, err := root.Open(".")
	if err != nil {
		return err
	}
	defer top.Close()

	d := &directory{
		Restore:          r,
		DirectoryOptions: o,
		root:             root,
		top:              top,
		names:            probeTarget(root),
		syncedAt:         time.Now(),
	}
	return errors.Join(d.writeSelection(ctx), d.installPending(ctx), durable.SyncFileSystem(top))
}

func (d *directory) writeSelection(ctx context.Context) error {
	for _, b := range d.SelectBuckets(d.Selector) {
		d.reportIfPartial(b.Name)
		if err := d.tolerateDamage(b.Name, d.writeObjects(ctx, b.Name)); err != nil {
			return err
		}
		if b.Items.Total == 0 || d.Prefix != "" {
			continue
		}
		export := func(w io.Writer) error { return d.exportItems(ctx, b.Name, w) }
		if err := d.writeFile(ctx, extrasFolder+itemsFile(b.Name), d.Run.Start, export); err != nil {
			return err
		}
	}
	if d.Report.Mail != nil && (d.Bucket == "" || d.SelectsMail(d.Selector)) {
		if err := d.tolerateDamage("mail", d.writeMail(ctx)); err != nil {
			return err
		}
	}
	if d.Bucket != "" || d.Config.ConfigFile == "" {
		return nil
	}
	return d.writeFile(ctx, extrasConfigFile, d.Run.Start, func(w io.Writer) error {
		_, err := io.WriteString(w, d.Config.ConfigFile)
		return err
	})
}

func (d *directory) writeObjects(ctx context.Context, bucket string) error {
	var current, noncurrent repository.Namer
	for v, err := range d.readRecords(ctx, Selector{bucket, d.Prefix}) {
		switch {
		case err != nil:
			return err
		case v.Marker:
			continue
		case v.Noncurrent && !d.Versions:
			continue
		case v.Unsaved != "":
			d.reportUnsaved(bucket, v)
			continue
		}

		namer, folder := &current, ""
		if v.Noncurrent {
			namer, folder = &noncurrent, extrasVersionsFolder
		}
		name, isDir, err := namer.Name(v.treeEntry(bucket))
		if err == nil && isDir {
			err = d.tolerateFailure(ctx, folder+name, d.createFolder(folder+name))
		} else if err == nil {
			err = d.writeContent(ctx, folder+name, v.Modified, v.Content)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (d *directory) createFolder(name string) error {
	resolved, err := d.names.resolvePath(name)
	if err == nil {
		err = d.root.MkdirAll(resolved, 0o700)
	}
	if err == nil {
		d.names.noteCreated(resolved)
	}
	return err
}

func (d *directory) writeMail(ctx context.Context) error {
	for file, err := range readFile[mailRecord](ctx, d.repo, d.Run, mailFile) {
		if err == nil {
			err = d.writeContent(ctx, extrasMailFolder+file.Name, d.Run.Start, file.Content)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// exportItems writes a bucket's K2V items in the format that k2v.ReadExport reads.
func (d *directory) exportItems(ctx context.Context, bucket string, w io.Writer) error {
	out, count := json.NewEncoder(w), 0
	for item, err := range readFile[contents.Item](ctx, d.repo, d.Run, itemsFile(bucket)) {
		if err != nil {
			return err
		}
		entry := k2v.Entry{PK: item.PK, SK: item.SK}
		for _, value := range item.Values {
			if value != nil {
				entry.Values = append(entry.Values, value)
			}
		}
		if err := out.Encode(entry); err != nil {
			return err
		}
		count++
	}
	return out.Encode(map[string]int{"items": count})
}

func (d *directory) writeContent(ctx context.Context, name string, modified time.Time, id repository.ContentID) error {
	return d.writeFile(ctx, name, modified, func(w io.Writer) error {
		content, err := d.openContent(ctx, id)
		if err != nil {
			return err
		}
		defer content.Close()
		_, err = io.Copy(w, content)
		return err
	})
}

func (d *directory) writeFile(ctx context.Context, name string, modified time.Time, write func(io.Writer) error) error {
	d.Progress.Entries.Add(1)
	resolved, err := d.names.resolvePath(name)
	if err != nil {
		return d.tolerateFailure(ctx, name, err)
	}
	_, err = d.root.Lstat(resolved)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = d.createFolder(path.Dir(name))
	case err == nil && !d.Replace:
		d.Result.Versions.Kept++
		return context.Cause(ctx)
	}
	if err == nil {
		err = d.writeTemp(tempName(resolved), modified, write)
	}
	if err != nil {
		return d.tolerateFailure(ctx, name, err)
	}
	d.pending = append(d.pending, pendingFile{name, tempName(resolved)})
	if len(d.pending) < pendingFilesMax && d.Progress.Bytes.Load()-d.syncedBytes < pendingBytesMax &&
		time.Since(d.syncedAt) < pendingTimeMax {
		return context.Cause(ctx)
	}
	return d.installPending(ctx)
}

// tempName is not random, so that a repeat removes what a kill has left. A Namer escapes any key of this form.
func tempName(name string) string {
	return path.Join(path.Dir(name), fmt.Sprintf("unfinished%%~%.16x", sha256.Sum256([]byte(name))))
}

func (d *directory) writeTemp(temp string, modified time.Time, write func(io.Writer) error) error {
	if err := d.root.Remove(temp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := d.root.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(write(f), f.Close(), d.root.Chtimes(temp, modified, modified)); err != nil {
		return errors.Join(err, d.root.Remove(temp))
	}
	return nil
}

// installPending gives files their names once they are durable, so that a repeated restore keeps no truncated one.
func (d *directory) installPending(ctx context.Context) error {
	files := d.pending
	d.pending, d.syncedBytes = nil, d.Progress.Bytes.Load()
	err := durable.SyncFileSystem(d.top)
	d.syncedAt = time.Now()
	for _, f := range files {
		if err == nil {
			err = d.tolerateFailure(ctx, f.name, d.installFile(f))
		} else {
			d.root.Remove(f.temp) // otherwise a repeat removes it
		}
	}
	return err
}

// installFile resolves the name again, because another pending file may have taken it.
func (d *directory) installFile(f pendingFile) error {
	resolved, err := d.names.resolvePath(f.name)
	if err != nil {
		return errors.Join(err, d.root.Remove(f.temp))
	}
	outcome := contents.Restored
	if _, err := d.root.Lstat(resolved); err == nil {
		outcome = contents.Replaced
	}
	err = fs.ErrExist // it has appeared meanwhile
	if outcome == contents.Restored || d.Replace {
		err = d.root.Rename(f.temp, resolved)
	}
	if err != nil {
		return errors.Join(err, d.root.Remove(f.temp))
	}

	d.names.noteCreated(resolved)
	if resolved != f.name {
		d.Result.Notes.Addf("%q is named %q, because this file system cannot store its name", f.name, resolved)
	}
	d.Result.Versions.add(outcome, 1)
	return nil
}

// tolerateFailure reports the error of one file, and returns it only if the other files would fail too.
func (d *directory) tolerateFailure(ctx context.Context, name string, err error) error {
	if err == nil || ctx.Err() != nil || durable.IsOutOfSpace(err) || errors.Is(err, repository.ErrOutage) {
		return errors.Join(err, context.Cause(ctx))
	}
	d.Result.Failures.Addf("%q: %v", name, err)
	return nil
}
