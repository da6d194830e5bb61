package diagnosis

import (
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/rpc"
)

// Uplink describes the responding node's link to the other zones. Absent rates are unknown or unlimited.
type Uplink struct {
	// Capacity is the rate that the node achieved when it last saturated the link, within ten minutes.
	Capacity int64 `json:"capacity_bytes_per_second,omitempty"`
	// QueueDelayMillis is the current delay in the link's queue. It is measured only during transfers.
	QueueDelayMillis float64 `json:"queue_delay_ms,omitempty"`
	// UploadLimit and DownloadLimit are the limits now in force.
	UploadLimit   int64 `json:"upload_limit_bytes_per_second,omitempty"`
	DownloadLimit int64 `json:"download_limit_bytes_per_second,omitempty"`
	// UploadTimetable and DownloadTimetable are the configured limits, if they vary with the time.
	UploadTimetable   string `json:"upload_timetable,omitempty"`
	DownloadTimetable string `json:"download_timetable,omitempty"`
}

// Link describes the bulk traffic from the responding node to another.
type Link struct {
	// Rate and QueueDelayMillis are the current rate and one-way queueing delay. They are absent between
	// transfers, and for nodes on the local network.
	Rate             int64   `json:"rate_bytes_per_second,omitempty"`
	QueueDelayMillis float64 `json:"queue_delay_ms,omitempty"`
	// SaturatedRate is the mean rate during the latest periods in which data was waiting to be sent.
	SaturatedRate int64 `json:"saturated_bytes_per_second,omitempty"`
}

func describeUplink(u rpc.UplinkStatus) Uplink {
	return Uplink{
		Capacity:          u.Capacity,
		QueueDelayMillis:  toMillis(u.QueueDelay),
		UploadLimit:       u.UploadLimit,
		DownloadLimit:     u.DownloadLimit,
		UploadTimetable:   u.UploadTimetable,
		DownloadTimetable: u.DownloadTimetable,
	}
}

func describeLink(n membership.NodeStatus) Link {
	return Link{Rate: n.Link.Rate, QueueDelayMillis: toMillis(n.Link.QueueDelay), SaturatedRate: int64(n.Bandwidth)}
}

func toMillis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
