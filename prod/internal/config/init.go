package config

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"granary/prod/textfile"
)

// InitVariable is the environment variable that asks granary server to create a store without an operator. Its only
// value is InitSingleNode.
const InitVariable = "GRANARY_INIT"

// InitSingleNode is the value of InitVariable for a cluster of one node.
const InitSingleNode = "single-node"

// Init describes the store that granary server creates in an empty data directory. The zero value creates none.
//
// It comes from environment variables only. As configuration keys, these would be saved and shown with the other
// settings, although they include a secret and have no effect on an existing store.
type Init struct {
	Requested        bool
	KeyID, Secret    InitValue
	Bucket           InitValue // a list, separated by commas or white space
	EnableObjectLock bool      // the key may enable object lock
	ApplyFile        string    // path of a file for granary apply, or empty
}

// InitValue is a value that is given either in an environment variable, or in the file that the variable with the
// suffix _FILE names.
type InitValue struct {
	Variable   string
	Text, File string
}

// Read returns the value, or "" if neither variable is set. It ignores white space around a file's content.
//
// Errors: both variables are set; the file is empty or cannot be read.
func (v InitValue) Read() (string, error) {
	if v.File == "" {
		return v.Text, nil
	}
	if v.Text != "" {
		return "", fmt.Errorf("both %s and %s_FILE are set: choose one", v.Variable, v.Variable)
	}

	text, err := textfile.ReadValue(v.File)
	if err != nil {
		// The cause is not wrapped, so that it is not mistaken for a problem of the data directory.
		return "", fmt.Errorf("%s_FILE: %v", v.Variable, err)
	}
	if text == "" {
		return "", fmt.Errorf("%s_FILE: %s is empty", v.Variable, v.File)
	}
	return text, nil
}

// initEnv lists the variables of Init.
var initEnv = []string{InitVariable, "GRANARY_INIT_KEY_ID", "GRANARY_INIT_KEY_ID_FILE", "GRANARY_INIT_SECRET",
	"GRANARY_INIT_SECRET_FILE", "GRANARY_INIT_BUCKET", "GRANARY_INIT_BUCKET_FILE", "GRANARY_INIT_APPLY_FILE",
	initObjectLockVariable}

const initObjectLockVariable = "GRANARY_INIT_ENABLE_OBJECT_LOCK"

// loadInit reads the variables of Init. It opens no files, because an existing store must start without them.
func (l *loader) loadInit(env []string) {
	vars := map[string]string{}
	for _, pair := range env {
		name, value, _ := strings.Cut(pair, "=")
		vars[name] = value
	}
	valueOf := func(name string) InitValue {
		return InitValue{Variable: name, Text: vars[name], File: vars[name+"_FILE"]}
	}

	// A changed secret is applied even after InitVariable has been removed.
	l.out.Init = Init{KeyID: valueOf("GRANARY_INIT_KEY_ID"), Secret: valueOf("GRANARY_INIT_SECRET")}
	l.out.Init.ApplyFile = vars["GRANARY_INIT_APPLY_FILE"]
	switch mode := vars[InitVariable]; mode {
	case "":
	case InitSingleNode:
		enableObjectLock, err := strconv.ParseBool(cmp.Or(vars[initObjectLockVariable], "false"))
		if err != nil {
			l.addError(initObjectLockVariable, "%.40q: must be true or false", vars[initObjectLockVariable])
		}
		l.out.Init.Requested, l.out.Init.EnableObjectLock = true, enableObjectLock
		l.out.Init.Bucket = valueOf("GRANARY_INIT_BUCKET")
	default:
		l.addError(InitVariable, "%.40q: must be %s or empty; create a cluster of several nodes with granary init "+
			"and granary join", mode, InitSingleNode)
	}
}
