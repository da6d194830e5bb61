package repaircmd

import (
	"crypto/sha256"
	"fmt"

	"granary/core/api/admin"
	"granary/core/api/admin/repairapi"
	"granary/core/service/loss"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// discardedVersions is the --json output of granary lost discard --versions.
type discardedVersions struct {
	Versions []loss.Entry `json:"versions"` // those that are lost
	// Confirm is the value of --confirm for exactly these versions.
	Confirm   string `json:"confirm,omitempty"`
	Discarded int    `json:"discarded"`
	// Kept has the reason for each confirmed version that was not discarded.
	Kept []string `json:"kept,omitempty"`
}

const discardVersionsWarning = "%s would be deleted for good, with any parts that are still readable. An older " +
	"version of the same name then becomes current, and bucket replication repeats the change at its destination. " +
	"If you have a backup, run granary backup restore first"

// discardVersions lists the versions whose content is lost, and deletes them once the user has confirmed that list.
func (c lostDiscardCmd) discardVersions(a *app.App) error {
	versions, err := listLostVersions(a)
	if err != nil {
		return err
	}
	result := discardedVersions{Versions: versions}
	if len(versions) == 0 {
		return a.PrintResult(result, func() { a.Printf("no lost versions that can be discarded\n") })
	}

	result.Confirm = computeConfirmationCode(versions)
	if refusal := c.confirmVersions(a, result); refusal != nil {
		if err := a.PrintResult(result, func() {}); err != nil {
			return err
		}
		return refusal
	}

	for _, e := range versions {
		in := repairapi.DiscardVersionRequest{
			Bucket:  e.Bucket,
			Key:     e.Key,
			Version: e.Version,
			WriteID: e.WriteID,
			Block:   e.Block,
		}
		var out repairapi.DiscardedVersion
		if err := app.Call(a, admin.DiscardLostVersion, in, &out); err != nil {
			return fmt.Errorf("stopped after discarding %s: %w", display.Count(result.Discarded, "version"), err)
		}
		if out.Kept == "" {
			result.Discarded++
		} else {
			result.Kept = append(result.Kept, fmt.Sprintf("bucket %s: %s", e.Bucket, out.Kept))
		}
	}

	err = a.PrintResult(result, func() {
		for _, reason := range result.Kept {
			a.Printf("kept: %s\n", reason)
		}
		a.Printf("discarded %s\n", display.Count(result.Discarded, "lost version"))
		a.Printf("In buckets without versioning, granary backup restore can now bring back their saved predecessors.\n")
		a.Printf("Next: granary verify --full --wait updates the status\n")
	})
	if err == nil && len(result.Kept) > 0 {
		err = fmt.Errorf("kept %s", display.Count(len(result.Kept), "version"))
	}
	return err
}

// listLostVersions returns the versions that can be discarded. Without --json, it prints them as they are found.
func listLostVersions(a *app.App) ([]loss.Entry, error) {
	versions := []loss.Entry{}
	others := 0
	for query := (repairapi.LostDataQuery{}); ; {
		var page loss.Page
		if err := app.Call(a, admin.ListLostData, query, &page); err != nil {
			return nil, err
		}
		for _, e := range page.Entries {
			if e.State != loss.Lost || e.WriteID == "" {
				others++
				continue
			}
			versions = append(versions, e)
			if a.JSON {
				continue
			}
			if err := printLostEntry(a, e, len(versions) == 1); err != nil {
				return nil, err
			}
		}
		query.Cursor = page.Next
		if query.Cursor == "" {
			break
		}
	}

	if others > 0 {
		fmt.Fprintf(a.Err, "warning: this leaves out %d of the entries of granary lost list, which may not be lost, "+
			"or are damaged rows that need granary lost discard without --versions\n", others)
	}
	return versions, nil
}

// computeConfirmationCode returns a digest of a list, so that a confirmation covers no version that is lost later.
func computeConfirmationCode(versions []loss.Entry) string {
	digest := sha256.New()
	for _, e := range versions {
		fmt.Fprintf(digest, "%q %q %q\n", e.Bucket, e.Key, e.WriteID)
	}
	return fmt.Sprintf("%.8x", digest.Sum(nil))
}

// confirmVersions returns an error unless the user has confirmed the list, with its code or on a terminal.
func (c lostDiscardCmd) confirmVersions(a *app.App, list discardedVersions) error {
	warning := fmt.Sprintf(discardVersionsWarning, display.Count(len(list.Versions), "lost version"))
	switch {
	case c.Confirm == list.Confirm:
		return nil
	case c.Confirm != "":
		warning = "the list is not the one that you have confirmed. " + warning
	case !a.JSON && a.AskToContinue(warning): // with --json, the list has not been shown yet
		return nil
	}
	return fmt.Errorf("%s.\nNothing was discarded. To discard exactly this list, repeat the command with --confirm %s",
		warning, list.Confirm)
}
