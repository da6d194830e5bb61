// Package config loads a node's configuration from a TOML file, the environment and flags. Flags override the
// environment, which overrides the file, which overrides the defaults.
//
// A key is named section.key. It can be set in the table [section] of the file, with the variable
// GRANARY_SECTION_KEY, or with the flag --set section.key=value. Common keys also have their own flags. An
// unknown key is an error, reported with its line number and the most similar valid key. Load reports all
// errors at once.
//
// Cluster-wide settings (replica count, zones, buckets, access keys) are not part of this configuration. They
// are stored in the cluster and changed with admin commands.
package config
