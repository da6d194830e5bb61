package mailcmd

import (
	"errors"
	"fmt"

	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/core/mail"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// recoveredMailbox receives the unreferenced messages that a user restores.
const recoveredMailbox = "Recovered"

type mailCheckCmd struct {
	mailLoginArgs
	Restore bool `xor:"action" help:"Put the unreferenced messages in the mailbox Recovered instead."`
	Purge   bool `xor:"action" help:"Permanently delete the unreferenced messages instead."`
	Yes     bool `help:"Confirm --purge."`
}

// mailCheckResult is the output of mail check.
type mailCheckResult struct {
	Messages     int                        `json:"messages"`
	Faults       []string                   `json:"faults"`
	Unreferenced []mail.UnreferencedMessage `json:"unreferenced"`
}

// Run checks a user's mail, or restores or purges the unreferenced messages that a check lists.
func (c mailCheckCmd) Run(a *app.App) error {
	run := checkAccount
	switch {
	case c.Restore:
		run = restoreUnreferenced
	case c.Purge && !c.Yes:
		return app.UsageError(errors.New("this permanently deletes all unreferenced messages, which may be lost " +
			"mail: list them without --purge, and confirm with --yes"))
	case c.Purge:
		run = purgeUnreferenced
	}
	return c.withAccount(a, func(_ *mail.Store, account *mail.Account) error { return run(a, account) })
}

// checkAccount reads all mail, and fails if any is missing or corrupt. Unreferenced messages are not a failure,
// because any interrupted delivery can leave one.
func checkAccount(a *app.App, account *mail.Account) error {
	n, faults, err := account.VerifyMessages(a.Ctx)
	if err != nil {
		return err
	}
	r := mailCheckResult{Messages: n, Faults: append([]string{}, faults...)}
	list, listErr := account.ListUnreferenced(a.Ctx)
	r.Unreferenced = append([]mail.UnreferencedMessage{}, list...)

	err = a.PrintResult(r, func() { printMailCheck(a, r) })
	if err == nil && len(faults) > 0 {
		err = errors.New("some mail is missing or corrupt: see granary lost blocks")
	}
	if listErr != nil {
		return fmt.Errorf("list unreferenced messages: %w", listErr)
	}
	return err
}

func printMailCheck(a *app.App, r mailCheckResult) {
	for _, line := range r.Faults {
		a.Printf("%s\n", line)
	}
	a.Printf("Checked %s: %s.\n", display.Count(r.Messages, "message"), display.Count(len(r.Faults), "error"))
	if len(r.Unreferenced) == 0 {
		return
	}

	a.Printf("\nFound %s, in no mailbox and with no record of a deletion:\n",
		display.Count(len(r.Unreferenced), "unreferenced message"))
	t := a.NewTable("STORED", "SIZE", "FROM", "SUBJECT")
	for _, m := range r.Unreferenced {
		if m.Restorable {
			t.AddRow(display.Time(m.Stored), display.Size(m.Size), m.From, m.Subject)
		} else {
			t.AddRow(display.Time(m.Stored), "", "", "(incomplete, cannot be restored)")
		}
	}
	t.Flush("")
	a.Printf("Add --restore to put them in the mailbox %s, or --purge to delete them.\n", recoveredMailbox)
}

func restoreUnreferenced(a *app.App, account *mail.Account) error {
	n, skipped, err := account.RestoreUnreferenced(a.Ctx, recoveredMailbox)
	if err != nil {
		return err
	}
	return a.PrintResult(map[string]int{"restored": n, "skipped": skipped}, func() {
		a.Printf("Restored %s to the mailbox %s.\n", display.Count(n, "unreferenced message"), recoveredMailbox)
		if skipped > 0 {
			a.Printf("Skipped %s from the last hour, whose delivery may be in progress.\n",
				display.Count(skipped, "message"))
		}
	})
}

// checkResumed fails while the server reports an unfinished recovery, which may have lost references to mail.
func checkResumed(a *app.App) error {
	var s statusapi.Status
	if err := app.Call(a, admin.GetStatus, statusapi.StatusQuery{}, &s); err != nil {
		return err
	}
	for _, w := range s.Warnings {
		switch w.Kind {
		case "replicas-deadlocked", "replicas-merging", "merge-unconfirmed", "recovery-unconfirmed",
			"restore-unfinished":
			return errors.New("no mail is purged until the recovery is confirmed: see granary status")
		}
	}
	return nil
}

func purgeUnreferenced(a *app.App, account *mail.Account) error {
	purged, kept, err := account.PurgeUnreferenced(a.Ctx)
	if err != nil {
		return err
	}
	return a.PrintResult(map[string]int{"purged": purged, "kept": kept}, func() {
		a.Printf("Purged %s.\n", display.Count(purged, "unreferenced message"))
		if kept > 0 {
			a.Printf("Kept %s from the last hour, whose delivery may be in progress.\n", display.Count(kept, "message"))
		}
	})
}
