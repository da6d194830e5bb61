package datacmd

// Object holds the subcommands of granary object.
type Object struct {
	History  objectHistoryCmd  `cmd:"" help:"List the versions of an object."`
	Restore  objectRestoreCmd  `cmd:"" help:"Restore objects to their state at a point in time."`
	Undelete objectUndeleteCmd `cmd:"" help:"Bring back deleted objects, or a deleted folder."`
}

// Website holds the subcommands of granary website.
type Website struct {
	Publish websitePublishCmd `cmd:"" help:"Upload a directory and serve it as a static website."`
}
