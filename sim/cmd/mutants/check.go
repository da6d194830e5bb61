package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/tools/go/packages"
)

// checkTypes type-checks the packages in testDirs, with their tests and dependencies, after applying an overlay. It
// works from the sources, which takes a small fraction of the time of a compilation.
//
// Errors: a patch refers to something that has been renamed or removed, for example. The details are printed.
func checkTypes(overlayFile string, testDirs []string) error {
	text, err := os.ReadFile(overlayFile)
	if err != nil {
		return err
	}
	var overlay struct{ Replace map[string]string }
	if err := json.Unmarshal(text, &overlay); err != nil {
		return fmt.Errorf("%s: %w", overlayFile, err)
	}

	patchedSources := map[string][]byte{}
	for source, patched := range overlay.Replace {
		path, err := filepath.Abs(source)
		if err != nil {
			return err
		}
		if patchedSources[path], err = os.ReadFile(patched); err != nil {
			return err
		}
	}

	config := &packages.Config{
		Mode:       packages.LoadAllSyntax &^ packages.NeedTypesInfo,
		BuildFlags: []string{"-tags", "mutants"},
		Tests:      true,
		Overlay:    patchedSources,
	}
	loaded, err := packages.Load(config, testDirs...)
	if err != nil {
		return err
	}
	if packages.PrintErrors(loaded) > 0 {
		return errors.New("the patched code does not compile; the line numbers refer to its copy in " + overlayDir)
	}
	return nil
}
