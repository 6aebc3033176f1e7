package api

// Code names a kind of [Problem]. After a dot comes the case, where the advice differs. A code keeps its meaning and its
// values, and the page has a text for each in agent/addons/web/static/texts.
type Code string

// Values holds what a [Code] is about. Several boards have ", " between them.
type Values struct {
	Node  string `json:"node,omitempty"`  // the boards that it concerns
	Other string `json:"other,omitempty"` // the board that helps, or takes over
	Name  string `json:"name,omitempty"`  // of what is no board, such as a service, a file or a condition
	Count int    `json:"count,omitempty"` // of the claims that it lists
	// Name has these as text too, for scripts and for release 9.
	Seconds int    `json:"seconds,omitempty"` // until a takeover, in [CaseCountdown]
	Term    uint64 `json:"term,omitempty"`    // that lacks the writes, in [CodeWritesLost]
}

// Case narrows a released [Code] down. Scripts compare codes, so a state keeps its code when it gets advice of its own.
// The web UI looks for the texts of CODE.CASE first.
type Case string

// The cases of a cluster in which no master serves.
const (
	CaseBehind   Case = "behind"    // only a forced failover to [Values.Other] continues without the last master
	CaseNeeded   Case = "needed"    // the lost host may have the newest data
	CaseNoQuorum Case = "no-quorum" // the usual advice needs a quorum
)

// CaseFirewall marks a problem with hosts that are on, and whose ports are blocked.
const CaseFirewall Case = "firewall"

// CaseRefusing marks a problem with a lost member whose address refuses connections: it has a new card, or a stopped agent.
const CaseRefusing Case = "refusing"

// CaseAccepting is a [CodeBoardSilent] with a host that is on, and accepts connections.
const CaseAccepting Case = "accepting"

// CaseOff is a [CodeFewVoters], [CodeNoFailoverNever] or [CodeWritesUnprotected] whose cure is to switch [Values.Other] on.
const CaseOff Case = "off"

// CaseAbsent is a [CodeDataOutdated] whose host with the newer data, [Values.Other], does not answer.
const CaseAbsent Case = "absent"

// CaseFull is a [CodeNoFailoverDisk] or [CodeNoQuorumDisk] with voters whose disks are full, and have not failed.
const CaseFull Case = "full"

// The cases of a master that does not answer.
const (
	CaseCountdown Case = "countdown" // [Values.Other] takes over in [Values.Seconds]
	CaseUndecided Case = "undecided" // the arbiter has not heard the standbys yet
)

// CaseAPI is a [CodeServiceMistake] whose cause is the API of Kubernetes.
const CaseAPI Case = "api"

// CaseRecovering is a [CodeWorkloadsDown] that needs nobody yet.
const CaseRecovering Case = "recovering"

// CaseCordoned is a [CodeWorkloadsDownWait] that lasts until the owner uncordons the Node [Values.Other].
const CaseCordoned Case = "cordoned"

// CaseTied is a [CodeAppWaitsLost] or [CodeAppData] whose pods `relevo lost` would not start.
const CaseTied Case = "tied"

// CaseAside is a [CodeAppData] about newer data that a returned host has set aside.
const CaseAside Case = "aside"

// The cases of [CodeAPIDown].
const (
	CaseStopped Case = "stopped"
	CaseGone    Case = "gone"
)

// The master.
const (
	CodeNoMasterYet      Code = "no-master-yet"
	CodeNoMaster         Code = "no-master"
	CodeNoMasterWait     Code = "no-master.wait"
	CodeNoMasterResigned Code = "no-master.resigned"
	CodeMasterSilent     Code = "master-silent"
	CodeMasterSilentWait Code = "master-silent.wait"
	CodeMasterChanging   Code = "master-changing"
	CodeMasterUnfit      Code = "master-unfit"
	CodeAPIDown          Code = "api-down"
	CodeAPIUnchecked     Code = "api-unchecked"
	CodeVIPMissing       Code = "vip-missing"
	CodeVIPOutside       Code = "vip-outside"
	CodeVIPDeferred      Code = "vip-deferred"
	CodeVIPHalf          Code = "vip-half"
	CodeVIPTwice         Code = "vip-twice"
)

// The data.
const (
	CodeDataDamaged      Code = "data-damaged"
	CodeDataOutdated     Code = "data-outdated"
	CodeDataElsewhere    Code = "data-outdated.elsewhere"
	CodeDataOutdatedWait Code = "data-outdated.wait"
	CodeWritesHeld       Code = "writes-held"
	CodeWritesLost       Code = "writes-lost"
)

// The voters.
const (
	CodeVotersUnknown   Code = "voters-unknown"
	CodeVotersAway      Code = "voters-away"
	CodeVoteElsewhere   Code = "vote-elsewhere"
	CodeFewVoters       Code = "few-voters"
	CodeFewVotersWait   Code = "few-voters.wait"
	CodeFewVotersMemory Code = "few-voters.memory"
	CodeNoQuorum        Code = "no-quorum"
	CodeNoQuorumWait    Code = "no-quorum.wait"
	CodeNoQuorumAlone   Code = "no-quorum.alone"
	CodeNoQuorumDisk    Code = "no-quorum.disk"
	CodeNoQuorumMemory  Code = "no-quorum.memory"
	CodeNoQuorumRenewal Code = "no-quorum.renewal"
	CodePartnerAwaited  Code = "partner-awaited"
	CodeNoNetwork       Code = "no-network"
	CodeUnknownCA       Code = "unknown-ca"
	CodeCAWaits         Code = "ca-waits"
)

// The rights of hosts.
const (
	CodeUnrestricted     Code = "unrestricted"
	CodeKeyExposed       Code = "key-exposed"
	CodeCandidateIgnored Code = "candidate-ignored"
)

// A future failover.
const (
	CodePaused                Code = "paused"
	CodeResuming              Code = "resuming"
	CodeNoFailover            Code = "no-failover"
	CodeNoFailoverWrites      Code = "no-failover.writes"
	CodeNoFailoverWait        Code = "no-failover.wait"
	CodeNoFailoverPaused      Code = "no-failover.paused"
	CodeNoFailoverForce       Code = "no-failover.force"
	CodeNoFailoverAcknowledge Code = "no-failover.acknowledge"
	CodeNoFailoverSwitchOn    Code = "no-failover.switch-on"
	CodeNoFailoverDisk        Code = "no-failover.disk"
	CodeNoFailoverVoters      Code = "no-failover.voters"
	CodeNoFailoverUnready     Code = "no-failover.unready"
	CodeNoFailoverByHand      Code = "no-failover.by-hand"
	CodeNoFailoverNever       Code = "no-failover.never"
	CodeNoFailoverKey         Code = "no-failover.key"
	CodeNoFailoverTiebreaker  Code = "no-failover.tiebreaker"
	CodeStandbyUnready        Code = "standby-unready"
	CodeStandbyUnreadyWait    Code = "standby-unready.wait"
	CodeStandbyBehind         Code = "standby-behind"
	CodeObstacle              Code = "obstacle"
	CodeCopyDiffers           Code = "copy-differs"
	CodeRehearsalFailed       Code = "rehearsal-failed"
	CodeWritesUnprotected     Code = "writes-unprotected"
	CodeFirewallFlushed       Code = "firewall-flushed"
)

// A board.
const (
	CodeDiskFailed  Code = "disk-failed"
	CodeBoardLost   Code = "board-lost"
	CodeBoardSilent Code = "board-silent"
	CodeBoardSetup  Code = "board-setup"
	CodeCondition   Code = "condition"
	CodeClock       Code = "clock"
	CodeMachineID   Code = "machine-id"
)

// A Node of Kubernetes.
const (
	CodeKubeletDown  Code = "kubelet-down"
	CodeKubeletGone  Code = "kubelet-down.gone"
	CodeNodeNotReady Code = "node-not-ready"
	CodeSecondNode   Code = "second-node"
)

// One agent.
const (
	CodeRemoved             Code = "removed"
	CodeLeft                Code = "left"
	CodeAwaited             Code = "awaited"
	CodeReleaseTooOld       Code = "release-too-old"
	CodeVoteSuspended       Code = "vote-suspended"
	CodeNameTwice           Code = "name-twice"
	CodeConfig              Code = "config"
	CodeRestartPending      Code = "restart-pending"
	CodeSettingsDiffer      Code = "settings-differ"
	CodeHook                Code = "hook"
	CodeMetrics             Code = "metrics"
	CodeConditionsUnwritten Code = "conditions-unwritten"
	CodeDeployHalf          Code = "deploy-half"
	CodeBoardRestarts       Code = "board-restarts"
	CodePoweringOff         Code = "powering-off"
	CodeUpdateHalf          Code = "update-half"
	CodeUpdateSkipped       Code = "update-skipped"
	CodeUndoHalf            Code = "undo-half"
)

// Services, and other clusters.
const (
	CodeUnannounced    Code = "unannounced"
	CodeServiceLocal   Code = "service-local"
	CodeWebhookBlocks  Code = "webhook-blocks"
	CodeServiceMistake Code = "service-mistake"
	CodeDomainSilent   Code = "domain-silent"
	CodeDomains        Code = "domains"
	CodeNeighbourVIP   Code = "neighbour-vip"
	CodeNeighbourName  Code = "neighbour-name"
)

// Notifications.
const (
	CodeNotifyFailed   Code = "notify-failed"
	CodeNotifyUnstored Code = "notify-unstored"
)

// Backups.
const (
	CodeBackupOld                 Code = "backup-old"
	CodeBackupFailed              Code = "backup-failed"
	CodeBackupLacksData           Code = "backup-lacks-data"
	CodeBackupUndecided           Code = "backup-undecided"
	CodeBackupDamaged             Code = "backup-damaged"
	CodeBackupUnstartable         Code = "backup-unstartable"
	CodeBackupUnproven            Code = "backup-unproven"
	CodeBackupKey                 Code = "backup-key"
	CodeBackupStopped             Code = "backup-stopped"
	CodeBackupStoppedRemoved      Code = "backup-stopped.removed"
	CodeBackupStoppedUnconfigured Code = "backup-stopped.unconfigured"
)

// Incidents.
const (
	CodeWorkloadsDown     Code = "workloads-down"
	CodeWorkloadsDownWait Code = "workloads-down.wait"
	CodeWorkloadsMoved    Code = "workloads-moved"
)

// Applications.
const (
	CodeAppWaits        Code = "app-waits"
	CodeAppWaitsLost    Code = "app-waits.lost"
	CodeAppWaitsBackup  Code = "app-waits.backup"
	CodeAppWaitsRestore Code = "app-waits.restore"
	CodeAppDown         Code = "app-down"
	CodeAppStuck        Code = "app-stuck"
	CodeAppData         Code = "app-data"
	CodeAppCopy         Code = "app-copy"
	CodeAppDiffers      Code = "app-differs"
	CodePodsSuspended   Code = "pods-suspended"
	CodeHostFenced      Code = "host-fenced"
	CodeFenceLifted     Code = "fence-lifted"
	CodeAppMoved        Code = "app-moved"
	CodeAppFailover     Code = "app-failover"
	CodeAppCertificate  Code = "app-certificate"
)

// Local volumes.
const (
	CodeVolumeUnprotected Code = "volume-unprotected"
	CodeVolumeExposed     Code = "volume-exposed"
	CodeVolumeBackup      Code = "volume-backup"
	CodeVolumeReplaced    Code = "volume-replaced"
	CodeVolumeDenied      Code = "volume-denied"
)
