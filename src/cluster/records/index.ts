/** Keeps a copy of each member's record, and adds that copy to the member objects that Serf returns. */
export { type Attachment, MemberRecords } from './member-records.ts'
