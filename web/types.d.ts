// The messages of parley.v1 as JSON, as far as the web client uses them. api/parley/v1/chat.proto
// documents each field. JSON omits fields that are empty, zero or false, so most are optional.
//
// Only tsc reads this file.

type Attributes = Record<string, string>;

/** What the user has written, with or without an ID. */
interface Draft {
  from?: string;
  to?: string;
  body?: string;
  kind?: string;
  attributes?: Attributes;
}

interface Message extends Draft {
  /** Later messages and events have greater IDs, compared as strings. */
  id: string;
  time: string;
  number?: string;
}

interface Conversation {
  name: string;
  last?: Message;
  /** The ID of the newest entry of any kind. */
  active?: string;
  unread?: number;
  mentioned?: boolean;
  firstMention?: string;
  readUpTo?: string;
  /** Set by the web client: the sender is no user, so the cluster has no history of the conversation. */
  anonymous?: boolean;
}

type RoomRole =
  | 'ROOM_ROLE_UNSPECIFIED'
  | 'ROOM_ROLE_BANNED'
  | 'ROOM_ROLE_INVITED'
  | 'ROOM_ROLE_MEMBER'
  | 'ROOM_ROLE_SPEAKER'
  | 'ROOM_ROLE_MODERATOR'
  | 'ROOM_ROLE_OWNER';

interface RoomSettings {
  topic?: string;
  inviteOnly?: boolean;
  hidden?: boolean;
  moderated?: boolean;
  membersManage?: boolean;
  moderatorsMentionAll?: boolean;
  moderatorsUrgent?: boolean;
  moderatorsTopic?: boolean;
  retentionMessages?: number;
  retentionDays?: number;
  onCall?: string;
  escalateAfterSeconds?: number;
  noEscalation?: boolean;
}

interface RoomMember {
  user: string;
  role: RoomRole;
}

interface Room {
  name: string;
  settings: RoomSettings;
  members: RoomMember[];
}

interface RoomSummary {
  name: string;
  settings?: RoomSettings;
  members?: number;
}

/** parley.v1.Event. The events "typing" and "resync" have no ID. */
interface WatchEvent {
  kind: 'role' | 'settings' | 'room-deleted' | 'profile' | 'typing' | 'urgent' | 'resync';
  id: string;
  time: string;
  conversation: string;
  by?: string;
  user: string;
  role?: RoomRole;
  previousRole?: RoomRole;
  settings?: RoomSettings;
  topicChanged?: boolean;
  /** An event "urgent" without it is about the alerts of the room. */
  messageId?: string;
  alarms?: Alarm[];
  alarmsOmitted?: boolean;
}

interface Token {
  tokenId: string;
  label?: string;
  creator?: string;
  urgent?: boolean;
}

interface Alarm {
  conversation: string;
  message: Message;
  invited?: boolean;
  /** Only for a webhook: how many alerts it is about, and while they page, what confirms them. */
  alerts?: number;
  selection?: string;
}

/** parley.v1.Report. A preview has no message. */
interface UrgentReport extends Alarm {
  state?: 'open' | 'confirmed' | 'canceled' | 'resolved' | 'unconfirmed' | 'ended';
  text: string;
  recipients?: { user: string, status: string }[];
  reachable?: boolean;
  escalated?: boolean;
}

/** parley.v1.ListAlertsResponse. In the model, alerts is absent only if the web client has not asked for them. */
interface AlertList {
  firing?: number;
  unconfirmed?: number;
  onCall?: string;
  problems?: string[];
  alerts?: ListedAlert[];
  selection?: string;
  more?: boolean;
}

/** parley.v1.Alert. */
interface ListedAlert {
  id: string;
  title: string;
  webhook?: string;
  status: 'paging' | 'flapping' | 'confirmed' | 'silent' | 'resolved';
  since: string;
  messageId?: string;
  escalated?: boolean;
  confirmedBy?: string;
  canUndo?: boolean;
  selection: string;
}

interface Device {
  id: string;
  label?: string;
  service: 'browser' | 'ntfy' | 'gotify';
  host: string;
  failingSince?: string;
  problem?: string;
  /** The login that has added it. It goes with that login. */
  tokenId?: string;
}

interface Invitation {
  invitationId: string;
  uses: number;
  expires?: string;
  /** Absent for root. */
  creator?: string;
  administrator?: boolean;
}

interface Account {
  name: string;
  administrator?: boolean;
  disabled?: boolean;
  hasPassword?: boolean;
  ssoLinked?: boolean;
  ssoAddress?: string;
  devices?: number;
  hasWorkingDevice?: boolean;
  resetExpires?: string;
}

/** parley.v1.Member. */
interface ClusterNode {
  name: string;
  role?: 'ROLE_LEADER' | 'ROLE_FOLLOWER' | 'ROLE_CANDIDATE' | 'ROLE_LEARNER';
  clientAddress?: string;
  reachable?: boolean;
  /** Why the node serves much worse than the others, such as "its disk is slow". */
  sick?: string;
}

interface Election {
  time: string;
  leader: string;
  term: string;
  pauseMs?: number;
}

/** The body of an error response; see docs/api.md. */
interface CallError {
  class?: string;
  reason?: string;
  message: string;
  applied?: 'no' | 'unknown';
}
