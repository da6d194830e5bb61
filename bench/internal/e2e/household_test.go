package e2e

import (
	"os"
	"regexp"
	"slices"
	"testing"
)

// TestHouseholdGuide checks that the guide shows exactly the rclone commands that runHouseholdScenario tests.
func TestHouseholdGuide(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/how-to/household.md")
	if err != nil {
		t.Fatal(err)
	}
	shown := regexp.MustCompile(`(?m)^rclone( [^ #\n]+)+`).FindAllString(string(guide), -1)
	if want := []string{mountCommand, mkdirCommand, resyncCommand, bisyncCommand}; !slices.Equal(shown, want) {
		t.Errorf("the guide shows %q, want %q", shown, want)
	}
}
