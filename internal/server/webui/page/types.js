// The objects of the REST API, as far as the page uses them. This file has only types, and is never loaded.

/**
 * @typedef {object} Member
 * @property {string} server_name
 * @property {string} status Online, Offline, Evacuating, Evacuated or Restoring
 * @property {string[]} roles
 */

/**
 * @typedef {object} Container
 * @property {string} name
 * @property {string} project
 * @property {string} status
 * @property {string} location the member's name; "none" on a standalone server
 * @property {string} description
 * @property {boolean} ephemeral
 * @property {Record<string, string>} config
 */

/**
 * @typedef {object} Replica
 * @property {string} instance
 * @property {string} project
 * @property {string} owner
 * @property {string} holder empty if no member can hold the replica
 * @property {string} state
 * @property {number} age_seconds -1 before the first round
 * @property {string} [failure]
 * @property {string} failover
 * @property {string} [failover_reason]
 */

/**
 * @typedef {object} Operation
 * @property {string} id
 * @property {number} status_code below 200 until the operation has ended; 200 for success
 * @property {string} err
 * @property {Record<string, unknown> | null} metadata
 */

/**
 * @typedef {object} EvacuationStep
 * @property {string} project
 * @property {string} instance
 * @property {string} action
 * @property {string} target
 * @property {string} reason
 */

/**
 * @typedef {object} Cluster
 * @property {Member[]} members empty on a standalone server
 * @property {boolean} restricted whether the client is confined to projects
 */

export {};
