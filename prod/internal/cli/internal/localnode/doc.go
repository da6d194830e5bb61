// Package localnode gives commands access to the node on this machine: its configuration, its systemd service, and the
// user who owns its files.
//
// # Commands that root runs
//
// Files that root creates in the node's directories would be useless to the node. Worse, a compromised node could place
// symbolic links there, and have root write anywhere. A command therefore continues as the node's user before it opens
// those directories. These rules keep that from giving the node anything that it does not have:
//
//   - The change is permanent, and happens inside the process. The kernel then lets the node's user neither trace the
//     process nor read its memory, so the operator's terminal stays out of reach. That protection would end with an
//     exec, which is why a server never changes its user: it replaces its program at a restart.
//   - A process with the passphrase or the credentials of a backup never changes its user. If it has merely inherited
//     them in its environment, it first executes itself again without them.
//   - The node cannot choose the user. It is the one in the service's unit, or else the owner of the data directory,
//     which must not be reached through another user's symbolic link. A file that the operator names with --config
//     is trusted to name that directory.
//   - A command that remains root edits only files that no other user can replace.
//   - None of root's groups is kept.
//   - As root, the command reads only the configuration file and the credentials that the unit names. The files that
//     the configuration names are opened as the node's user.
//   - Root changes the owner of nothing but an empty directory that the operator has named.
package localnode
