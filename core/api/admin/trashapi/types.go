package trashapi

import "time"

// TrashQuery selects a page of a trash.
type TrashQuery struct {
	Prefix string `query:"prefix" json:"-"` // lists only the keys that start with it
	From   string `query:"from" json:"-"`   // the field next of the previous page
}

// TrashPage is a page of a trash, ordered by key and then newest first. It may be empty although more pages follow.
type TrashPage struct {
	Files []TrashedFile `json:"files"`
	Next  string        `json:"next,omitempty"` // absent on the last page
	// CanEmpty is set if the caller may empty the trash.
	CanEmpty bool `json:"can_empty,omitempty"`
}

// FileVersion identifies a version of a file.
type FileVersion struct {
	Key     string `json:"key"`
	Version string `json:"version"` // the S3 version ID
}

// TrashedFile is a deleted or replaced version of a file.
type TrashedFile struct {
	FileVersion
	Size int64     `json:"size"` // in bytes
	Time time.Time `json:"time"` // of the deletion or replacement
	// Deleted is set for the last version of a deleted file. All other versions were replaced.
	Deleted bool `json:"deleted,omitempty"`
}

// RestoreFilesRequest is a request to restore files from a trash.
type RestoreFilesRequest struct {
	Files []FileVersion `json:"files"` // 1 to 100
	// Replace allows restoring a version although its key has a current file, which then goes to the trash.
	Replace bool `json:"replace,omitempty"`
	// Undo means that each version is the delete marker that a deletion has returned, and undoes only that deletion. A
	// file fails if its key was written or deleted again. It cannot be combined with Replace.
	Undo bool `json:"undo,omitempty"`
}

// RestoredFiles is the result of a RestoreFilesRequest.
type RestoredFiles struct {
	Failures []RestoreFailure `json:"failures,omitempty"` // all other files were restored
}

// RestoreFailure explains why a file was not restored.
type RestoreFailure struct {
	Key     string `json:"key"`
	Message string `json:"message"`
}

// EmptyTrashRequest is a request to empty one page of a trash, or to delete one file from it.
type EmptyTrashRequest struct {
	// Before is required without File. Files that entered the trash later are kept, so pass the latest time that a
	// listing showed.
	Before time.Time `json:"before,omitzero"`
	From   string    `json:"from,omitempty"` // the field next of the previous response
	// File is the only version to delete. If it is not in the trash, the result counts no file as deleted or kept.
	File *FileVersion `json:"file,omitempty"`
}

// EmptiedTrash is the result of an EmptyTrashRequest.
type EmptiedTrash struct {
	Files int64 `json:"files"` // the number of files that were deleted permanently
	Bytes int64 `json:"bytes"` // their total size
	// Kept is the number of files that object lock or a policy protects.
	Kept int64  `json:"kept"`
	Next string `json:"next,omitempty"` // absent after the last page
}
