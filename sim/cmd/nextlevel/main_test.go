package main

import "testing"

func TestEditsApply(t *testing.T) {
	t.Chdir("../../..")
	if err := writeOverlay(t.TempDir()); err != nil {
		t.Fatal(err)
	}
}
