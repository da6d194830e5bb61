package backupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/system/durable"
)

type checkPassphraseCmd struct {
	Destination
	Settings bool `hidden:"" help:"Only check that the passphrase in the job's settings suits a new backup."`
}

// Run opens the backup with the passphrase from standard input, and ignores that of the job.
func (c checkPassphraseCmd) Run(a *app.App) error {
	if c.Settings { // for granary-backup-setup
		env, err := readJobEnv()
		if given := findPassphrase(env[app.PassphraseEnv], ""); given != nil {
			_, err = readNewPassphrase(a, given, false)
		}
		return err
	}

	c.secrets = new(secrets)
	if err := c.resolveLocation(a); err != nil {
		return err
	}
	if _, err := c.readOptions(a); err != nil {
		return err
	}
	own, err := a.ReadSecret("", "passphrase, from your own copy", false)
	if err != nil {
		return err
	}
	c.secrets.passphrase.Readings = []string{own.Text()}
	err = c.withRepository(a, readOnly, func(*repository.Repository) error {
		return a.PrintResult(struct{}{}, func() { a.Printf("Your copy of the passphrase opens the backup.\n") })
	})
	if errors.Is(err, repository.ErrPassphrase) {
		return fmt.Errorf("%w. Unless you have mistyped it, nothing could be restored with your copy. While the job "+
			"still has its passphrase, replace that with `granary backup change-passphrase`", err)
	}
	return err
}

type changePassphraseCmd struct {
	Destination
	NewPassphraseFile string `placeholder:"FILE" help:"File with the new passphrase (default: prompt)."`
}

// Help explains the sources of the passphrases.
func (changePassphraseCmd) Help() string {
	return "The present passphrase is read from GRANARY_PASSPHRASE, the nightly job's settings or standard input. " +
		"After an interruption, repeat the command. It does not help against a leaked passphrase: start a new backup."
}

// Run changes the passphrase of the backup, and then that in the job's settings.
func (c changePassphraseCmd) Run(a *app.App) error {
	c.secrets = new(secrets)
	if err := c.resolveLocation(a); err != nil {
		return err
	}
	if _, err := c.readOptions(a); err != nil {
		return err
	}
	old, err := readPassphrase(a, findPassphrase(c.lookUpSetting(a, app.PassphraseEnv), ""), false)
	if err != nil {
		return err
	}
	word, err := a.ReadNewPassword(c.NewPassphraseFile, "new passphrase")
	if err := cmp.Or(err, checkPassphraseLength(word)); err != nil {
		return err
	}
	updateJob, former, err := prepareJobUpdate(c.findJobEnv(), word)
	if err != nil {
		return err
	}

	// The new passphrase opens the backup if an earlier attempt was interrupted.
	c.secrets.passphrase.Readings = slices.Concat(old.Readings, []string{word}, former)
	return c.withRepository(a, readWrite, func(repo *repository.Repository) error {
		err := repo.ChangePassphrase(a.Ctx, word)
		if err == nil && updateJob != nil {
			err = updateJob()
		}
		if err != nil {
			return fmt.Errorf("%w\nKeep both passphrases, and repeat the command to finish the change", err)
		}
		return a.PrintResult(map[string]bool{"job_updated": updateJob != nil}, func() {
			if updateJob != nil {
				a.Printf("Changed the passphrase of the backup, and that of the nightly job in %s.\n", jobEnvFile)
			} else {
				a.Printf("Changed the passphrase of the backup. Now give the new one to the job that makes its runs.\n")
			}
			a.Printf("Keep it outside the cluster. Earlier copies of the backup still need the old one.\n" +
				"If the old one has leaked, start a new backup: with an earlier copy, it also opens all later runs.\n")
		})
	})
}

// prepareJobUpdate returns a function that gives the job a new passphrase, or nil if its settings have none, and
// the job's former passphrases.
func prepareJobUpdate(job map[string]string, word string) (update func() error, former []string, err error) {
	if job[app.PassphraseEnv] == "" {
		return nil, nil, nil
	}
	path, err := filepath.EvalSymlinks(jobEnvFile)
	if err != nil {
		return nil, nil, err
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, nil, err
	}
	edited, ok := replacePassphrase(string(text), word)
	if !ok {
		return nil, nil, fmt.Errorf("%s cannot hold this passphrase as it is typed: choose one without quotes",
			jobEnvFile)
	}
	update = func() error { return durable.WriteFile(path, []byte(edited), func(string) error { return nil }) }
	return update, parseAssignments(string(text))[app.FormerPassphraseEnv].values, nil
}
