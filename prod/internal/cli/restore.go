package cli

import (
	"errors"

	"granary/prod/internal/cli/internal/app"
)

// restoreCmd is the first guess of a user who has lost a file. The right command depends on where an earlier copy is
// kept, so this one only prints restoreGuide, both as its help and as its usage.
type restoreCmd struct {
	Ignored []string `arg:"" optional:"" passthrough:"all" name:"path" help:"Ignored."`
}

// Run always fails, so that a script cannot mistake it for a restore.
func (restoreCmd) Run() error {
	return app.UsageError(errors.New("nothing was restored: choose a command by where the earlier copy is kept"))
}

// restoreGuide is the help of granary restore. Its examples are those of the commands that it names.
var restoreGuide = []struct {
	situation string
	commands  []string
}{
	{"If the bucket has versioning, or is a place with a trash",
		[]string{"object history", "object undelete", "object restore"}},
	{"Otherwise from a backup, on the node that makes it", []string{"backup list", "backup restore"}},
	{"For deleted mail", []string{"mail restore"}},
}

// restoreGuideEnd follows the commands of restoreGuide.
const restoreGuideEnd = `Here, photos is the bucket and 2026/cat.jpg is the file. With the Debian
package, put sudo before each command. To read another backup than the nightly
job's, or than the one that "granary status" shows, name it first:
granary backup list /mnt/backup/granary photos/2026/cat.jpg

After the loss of the whole cluster, see --from in "granary help init".
`
