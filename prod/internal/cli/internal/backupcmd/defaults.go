package backupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// jobEnvFile holds the settings of the Debian package's nightly job. Only tests change it.
var jobEnvFile = "/etc/granary/backup.env"

const destinationVariable = "GRANARY_BACKUP_DESTINATION"

// readJobEnv returns the variables in jobEnvFile. It fails for most callers other than root.
func readJobEnv() (map[string]string, error) {
	text, err := os.ReadFile(jobEnvFile)
	if err != nil {
		return nil, err
	}
	return parseEnvironmentFile(string(text)), nil
}

// findJobEnv returns the job's variables if d is the job's destination and the caller may read them, and otherwise nil.
// It is the only source of the job's secrets, which must not be sent to, or encrypt a backup at, any other destination.
func (d Destination) findJobEnv() map[string]string {
	env, err := readJobEnv()
	if err != nil {
		return nil // the command asks for what it needs
	}

	// The job does not run in the caller's directory, so a relative path in its settings matches nothing.
	configured := env[destinationVariable]
	isSame := recordName(d.Location) == filepath.Clean(configured) && !mayLeadElsewhere(d.Location, configured)
	if (repository.Destination{Location: d.Location}).IsS3() {
		isSame = strings.TrimRight(d.Location, "/") == strings.TrimRight(configured, "/")
	}
	if !isSame {
		return nil
	}
	return env
}

// mayLeadElsewhere reports whether a path may differ from configured although their cleaned forms are equal. That takes
// ".." after a symbolic link.
func mayLeadElsewhere(path, configured string) bool {
	if !slices.Contains(strings.Split(path, "/"), "..") {
		return false
	}
	given, givenErr := os.Stat(path)
	wanted, wantedErr := os.Stat(configured)
	return givenErr != nil || wantedErr != nil || !os.SameFile(given, wanted)
}

// lookUpSetting returns a variable from the environment, or else from the job's settings if they apply to d.
func (d Destination) lookUpSetting(a *app.App, name string) string {
	return cmp.Or(a.Getenv(name), d.findJobEnv()[name])
}

// lookUpAccess returns an S3 destination with its access key and region, and with the secret if that is known. Without
// a key of its own, a command uses the one that the cluster remembers from the last run.
func (d Destination) lookUpAccess(a *app.App) repository.Destination {
	const keyVariable, secretVariable = "GRANARY_BACKUP_KEY", "GRANARY_BACKUP_SECRET"
	to := repository.Destination{
		Location: d.Location,
		Key:      cmp.Or(d.Key, d.lookUpSetting(a, keyVariable)),
		Secret:   a.Getenv(secretVariable),
		Region:   cmp.Or(d.Region, d.lookUpSetting(a, "GRANARY_BACKUP_REGION")),
		Token:    a.Getenv("GRANARY_BACKUP_SESSION_TOKEN"), // it expires, so the job's file cannot have it
	}
	if to.Key == "" {
		for _, r := range listDestinations(a) {
			if r.Destination == recordName(d.Location) {
				to.Key, to.Region = r.Key, cmp.Or(to.Region, r.Region)
			}
		}
	}
	if job := d.findJobEnv(); to.Secret == "" && to.Key == job[keyVariable] {
		to.Secret = job[secretVariable]
	}
	return to
}

// findDefaultLocation returns the destination of a command that names none, or a usage error.
func (d Destination) findDefaultLocation(a *app.App) (string, error) {
	env, err := readJobEnv()
	if location := cmp.Or(a.Getenv(destinationVariable), env[destinationVariable]); location != "" {
		return location, nil
	}

	var s statusapi.Status
	if d.mayAskCluster && app.Call(a, admin.GetStatus, statusapi.StatusQuery{Brief: true}, &s) == nil {
		isWithinReach := s.Backup != nil && (s.Backup.Node == "" || s.Backup.Node == s.Node.Name)
		if isWithinReach && s.Backup.Destination != "" {
			return s.Backup.Destination, nil
		}
	}

	const missing = "the destination is missing: pass a directory or a URL"
	switch {
	case errors.Is(err, fs.ErrPermission):
		err = fmt.Errorf("%s, or use sudo for the one in %s", missing, jobEnvFile)
	case err == nil, errors.Is(err, fs.ErrNotExist):
		err = fmt.Errorf("%s, or set %s (with the Debian package, in %s)", missing, destinationVariable, jobEnvFile)
	default:
		err = fmt.Errorf("%s (%w)", missing, err)
	}
	return "", app.UsageError(err)
}

// resolveLocation fills in the default destination if the command line has none.
func (d *Destination) resolveLocation(a *app.App) (err error) {
	if d.Location != "" {
		return nil
	}
	if slices.Contains(a.Args, "") { // probably an unset variable in a script that means another backup
		return app.UsageError(errors.New("the destination is empty: pass a directory or a URL"))
	}
	if d.Location, err = d.findDefaultLocation(a); err != nil {
		return err
	}
	fmt.Fprintf(a.Err, "Using the backup in %s.\n", app.EscapeTerminalLine(recordName(d.Location)))
	return nil
}

// resolveLocationAndPath is resolveLocation for the arguments [DEST] [PATH]. The parser takes a single argument for the
// destination. It becomes the path if there is a default destination, and it does not look like one itself.
func (d *Destination) resolveLocationAndPath(a *app.App, path *backup.Selector) error {
	hasOneArgument := d.Location != "" && path.Bucket == ""
	mayBePath := hasOneArgument && !looksLikeDestination(d.Location)
	d.mayAskCluster = mayBePath || d.Location == ""
	_, err := d.findDefaultLocation(a)
	if _, statErr := os.Stat(d.Location); err != nil && mayBePath && errors.Is(statErr, fs.ErrNotExist) {
		// The user has probably named a file, and forgotten the destination or sudo.
		return fmt.Errorf("%s is not a backup, and if it is a path in one, %w.\nThe destination, which `granary "+
			"status` shows, comes before the path, as in:\n  granary backup list DESTINATION %s\n"+
			"If the status shows none, this store has not been backed up", d.Location, err,
			display.ShellQuoteIfNeeded(d.Location))
	}
	if err == nil && mayBePath {
		if err := path.UnmarshalText([]byte(d.Location)); err != nil {
			return app.UsageError(err)
		}
		d.Location = ""
	}
	return d.resolveLocation(a)
}

// looksLikeDestination reports whether an argument cannot begin with a bucket's name, or is the directory of a backup.
func looksLikeDestination(argument string) bool {
	for _, prefix := range []string{"/", ".", "http://", "https://"} {
		if strings.HasPrefix(argument, prefix) {
			return true
		}
	}
	return slices.ContainsFunc([]string{"kopia.repository.f", "kopia.repository"}, func(name string) bool {
		_, err := os.Stat(filepath.Join(argument, name))
		return err == nil
	})
}

// resolveLocationForRun is resolveLocation for the commands that add a run. It refuses the default if the job has flags
// of its own, because the run would otherwise copy data that the owner has excluded from that destination. For the same
// reason, a command that names that destination but lacks any of its exclusions needs a passphrase of its own.
func (c *createCmd) resolveLocationForRun(a *app.App) error {
	isDefault := c.Location == ""
	if err := c.resolveLocation(a); err != nil {
		return err
	}

	flags := c.findJobEnv()["GRANARY_BACKUP_FLAGS"]
	usesJobPassphrase := a.Getenv(app.PassphraseEnv) == ""
	if (isDefault && flags != "") || (usesJobPassphrase && !c.hasExclusionsOf(flags)) {
		return app.UsageError(fmt.Errorf("the nightly job has flags that this command would not apply. Run sudo "+
			"systemctl start granary-backup, or use these arguments: %s %s",
			display.ShellQuoteIfNeeded(recordName(c.Location)), flags))
	}
	return nil
}

// excludeFlag matches --exclude and its value, which may be quoted.
var excludeFlag = regexp.MustCompile(`--exclude[\s=]+("[^"]*"|'[^']*'|\S+)`)

// hasExclusionsOf reports whether the command repeats every exclusion in the job's flags.
func (c *createCmd) hasExclusionsOf(jobFlags string) bool {
	for _, match := range excludeFlag.FindAllStringSubmatch(jobFlags, -1) {
		var excluded backup.Selector
		err := excluded.UnmarshalText([]byte(strings.Trim(match[1], `"'`)))
		if err != nil || !slices.Contains(c.Exclude, excluded) {
			return false
		}
	}
	return c.ExcludeSSEC || !strings.Contains(jobFlags, "--exclude-sse-c")
}
