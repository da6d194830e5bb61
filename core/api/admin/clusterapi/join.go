package clusterapi

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/service/diagnosis"
	"granary/core/service/members"
)

// hostAndPort matches a host name, an IPv4 address or an IPv6 address in brackets, followed by a port.
var hostAndPort = regexp.MustCompile(`^([\w.-]+|\[[\w:.%-]+\]):\d{1,5}$`)

// InviteNode serves POST /v1/nodes.
func (h *Handler) InviteNode(r route.Request, in InviteNodeRequest) (JoinToken, error) {
	if h.ProcessInfo(r.Ctx).Dev {
		return JoinToken{}, route.ErrDevStore()
	}
	op := lockapi.Operation{Text: "invite a machine"}
	if in.At != "" {
		if len(in.At) > membership.AddrMax || !hostAndPort.MatchString(in.At) {
			return JoinToken{}, route.BadRequest("invalid address %.80q: want HOST:PORT", in.At)
		}
		op.Text += " at " + in.At
	}

	var t membership.JoinToken
	err := h.Delays.RunProtected(r, op, func() (err error) {
		if in.At != "" {
			t, err = h.Cluster.Inviter().NewJoinTokenAt(r.Ctx, in.At)
		} else {
			t, err = h.Cluster.Inviter().NewJoinToken(r.Ctx)
		}
		return err
	})
	if err != nil {
		return JoinToken{}, err
	}
	return JoinToken{Token: t.String(), Address: t.Addr, Expires: h.Env.Wall().Add(membership.TokenTTL)}, nil
}

// initialRole returns the zone and capacity with which this node creates or joins a cluster. Values missing
// from the request come from the configuration.
func (h *Handler) initialRole(r route.Request, o InitialRole) (layout.Role, error) {
	f := h.ProcessInfo(r.Ctx)
	switch {
	case f.Dev:
		return layout.Role{}, route.ErrDevStore()
	case o.Gateway && o.Capacity > 0:
		return layout.Role{}, route.BadRequest("a gateway node cannot have a capacity")
	}

	o.Zone = cmp.Or(o.Zone, f.Zone)
	if o.Zone == "" {
		e := route.BadRequest("no zone specified")
		e.Hint = "set this node's failure domain with --zone ZONE, or with node.zone in the configuration"
		return layout.Role{}, e
	}
	if err := layoutapi.CheckZone(o.Zone); err != nil {
		return layout.Role{}, err
	}

	if !o.Gateway && o.Capacity == 0 {
		o.Capacity = f.Capacity
		if o.Capacity == 0 {
			e := route.BadRequest("no capacity specified, and the disk size is unknown: %s", f.DiskError)
			e.Hint = "set this node's capacity with --capacity 500G, or with node.capacity in the configuration"
			return layout.Role{}, e
		}
	}
	role := layout.Role{Node: h.Env.Self(), Zone: layout.NormalizeZoneName(o.Zone), Capacity: o.Capacity}
	return role, layoutapi.CheckInitialCapacity(role, f, o.Confirm)
}

// InitCluster serves POST /v1/init.
func (h *Handler) InitCluster(r route.Request, in InitRequest) (statusapi.Status, error) {
	role, err := h.initialRole(r, in.InitialRole)
	if err != nil {
		return statusapi.Status{}, err
	}

	defaults := layout.DefaultParams()
	params := layout.Params{
		Replicas:   cmp.Or(in.Replicas, defaults.Replicas),
		MinZones:   in.MinZones,
		MinRegions: in.MinRegions,
		Partitions: cmp.Or(in.Partitions, defaults.Partitions),
		Tolerance:  in.Tolerance,

		WantedReplicas: in.WantedReplicas,
	}
	if in.Code != "" {
		var replicas *int
		if in.Replicas != 0 {
			replicas = &in.Replicas
		}
		if params, err = layoutapi.WithCode(params, &in.Code, replicas); err != nil {
			return statusapi.Status{}, err
		}
	}
	if err := layoutapi.CheckInitialCode(params, in.Confirm); err != nil {
		return statusapi.Status{}, err
	}

	if err := h.bootstrap(r, params, role, in.From); err != nil {
		return statusapi.Status{}, err
	}
	h.Env.Info("cluster created", "replicas", params.Replicas, "zone", role.Zone)
	return h.finishJoin(r)
}

func (h *Handler) bootstrap(r route.Request, params layout.Params, role layout.Role, from *BackupOrigin) error {
	if from == nil {
		return h.Cluster.Joiner().Bootstrap(r.Ctx, params, role)
	}
	clusters := from.Clusters[:min(len(from.Clusters), predecessorsMax)]
	for _, id := range append([]string{from.Run}, clusters...) {
		if id == "" || len(id) > 128 || strings.ContainsFunc(id, func(c rune) bool { return c <= ' ' || c > '~' }) {
			return route.BadRequest("invalid ID %.40q in the backup: want 1 to 128 visible ASCII characters", id)
		}
	}

	err := h.Cluster.Joiner().BootstrapFromBackup(r.Ctx, params, role, from.Run, strings.Join(clusters, " "))
	if errors.Is(err, membership.ErrRestoring) { // the first attempt may have ended before it saved the settings
		_, failed := h.finishJoin(r)
		return cmp.Or(failed, err)
	}
	return err
}

// finishJoin calls OnJoin after the node has created or joined a cluster, and returns the new status.
func (h *Handler) finishJoin(r route.Request) (statusapi.Status, error) {
	if h.OnJoin != nil {
		if err := h.OnJoin(); err != nil {
			return statusapi.Status{}, fmt.Errorf(
				"the node has joined the cluster, but its settings could not be saved: %w", err)
		}
	}
	return h.Status.GetStatus(r, statusapi.StatusQuery{})
}

// ErrDevStoreCannotJoin returns the error for a join on a --dev store. Its hint differs from the usual one, which is to
// create a cluster, because the operator already has one.
func ErrDevStoreCannotJoin() error {
	e := route.ErrDevStore()
	e.Hint = "join with an empty data directory, which you can choose with --data"
	return e
}

// JoinCluster serves POST /v1/join.
func (h *Handler) JoinCluster(r route.Request, in JoinRequest) (statusapi.Status, error) {
	if h.ProcessInfo(r.Ctx).Dev {
		return statusapi.Status{}, ErrDevStoreCannotJoin()
	}
	role, err := h.initialRole(r, in.InitialRole)
	if err != nil {
		return statusapi.Status{}, err
	}
	token, err := membership.ParseToken(in.Token)
	if err != nil {
		return statusapi.Status{}, err
	}
	if err := h.Cluster.Joiner().JoinWith(r.Ctx, token, role); err != nil {
		return statusapi.Status{}, err
	}
	h.Env.Info("joined a cluster", "through", token.Addr, "zone", role.Zone)
	s, err := h.finishJoin(r)
	if err == nil && token.JoinerAddr == "" { // otherwise the inviter has just dialled this node
		s.PortCheck = h.checkOwnPort(r, token.Node)
	}
	return s, err
}

// checkOwnPort has a member dial this node back.
func (h *Handler) checkOwnPort(r route.Request, by rt.NodeID) *diagnosis.PortCheck {
	check, err := h.CheckPort(r.Ctx, by)
	out := &diagnosis.PortCheck{By: members.Namer(h.Cluster.Status())(by), Address: check.Addr, Result: "open"}
	switch {
	case err != nil:
		out.Result, out.Reason = "unknown", err.Error()
	case check.Failure != "":
		out.Result, out.Reason = "closed", check.Failure
	}
	return out
}

// InviteNodeRequest is a request for a join token.
type InviteNodeRequest struct {
	// At is the new node's host and port. If it is set, the responding node connects to the new one, which then need
	// not be able to reach any member.
	At string `json:"at,omitempty"`
}

// BodyIsOptional implements route.OptionalBody.
func (InviteNodeRequest) BodyIsOptional() {}

// JoinToken is a single-use token that lets a new node join the cluster.
type JoinToken struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expires"`
	Address string    `json:"address"` // address that the new node must be able to reach, unless it is dialled
}

// InitRequest is a request to create a new cluster on the responding node.
type InitRequest struct {
	layoutapi.Params // zero values select the defaults
	InitialRole
	// From makes the cluster refuse clients until its restore has finished. If the node is already restoring this run,
	// the request fails with restore_in_progress instead of already_in_cluster.
	From *BackupOrigin `json:"from,omitempty"`
}

// BackupOrigin identifies the backup from which a cluster is created.
type BackupOrigin struct {
	Run string `json:"run"`
	// Clusters holds the ID of the cluster that was backed up, and those from which that one was restored.
	Clusters []string `json:"clusters,omitempty"`
}

// predecessorsMax is the number of BackupOrigin.Clusters that a cluster remembers.
const predecessorsMax = 16

// JoinRequest is a request to make the responding node join an existing cluster.
type JoinRequest struct {
	Token string `json:"token"`
	InitialRole
}

// InitialRole is the role that a node proposes for itself when it creates or joins a cluster.
type InitialRole struct {
	// Zone is the node's failure domain. If empty, the configured zone is used.
	Zone string `json:"zone,omitempty"`
	// Capacity is in bytes. If 0, the configured capacity or the disk's size is used.
	Capacity uint64 `json:"capacity_bytes,omitempty"`
	// Gateway makes the node serve requests without storing data.
	Gateway bool `json:"gateway,omitempty"`
	// Confirm lists the codes of the confirmed warnings. A capacity far above the size of the node's disks needs
	// capacity_above_disks. A new cluster with an erasure code may need no_spare_fragment or
	// zone_loss_destroys_data.
	Confirm []string `json:"confirm,omitempty"`
}
