/**
 * Schemas for the fields of Docker's responses that Muster uses, under Docker's own field names.
 * Because Docker is written in Go, an empty list or map can be `null`.
 */
import * as z from 'zod'

/** An ID assigned by Docker. It must be hexadecimal, because Muster inserts it into request paths. */
const Id = z.string().regex(/^[0-9a-f]+$/)
const Address = z.object({ IPAddress: z.string().optional() })
const NetworkSettings = Address.extend({ Networks: z.record(z.string(), Address).nullish() }).nullish()
const AnyMap = z.record(z.string(), z.unknown()).nullish()

export const Created = z.object({ Id })

export const ListedNetwork = z.object({ Id, Name: z.string() })

export const ListedContainer = z.object({
  Id,
  Names: z.array(z.string()).nullish(),
  Image: z.string().optional(),
  /** Seconds since 1970. */
  Created: z.number().optional(),
  State: z.string(),
  /** For example `Up 2 seconds (health: starting)`. */
  Status: z.string(),
  Ports: z
    .array(
      z.object({
        IP: z.string().optional(),
        PrivatePort: z.int(),
        PublicPort: z.int().optional(),
        Type: z.string(),
      }),
    )
    .nullish(),
  NetworkSettings,
})
export type ListedContainer = z.output<typeof ListedContainer>

const Config = z.object({
  Labels: z.record(z.string(), z.string()).nullish(),
  Env: z.array(z.string()).nullish(),
  ExposedPorts: AnyMap,
  Healthcheck: z.object({ Test: z.array(z.string()).nullish() }).nullish(),
})

export const InspectedImage = z.object({
  Id: z.string().default(''),
  Config: Config.extend({ User: z.string().nullish() }).nullish(),
})
export type InspectedImage = z.output<typeof InspectedImage>

/** The result of one run of a health check. */
const CheckResult = z.object({ ExitCode: z.int(), Output: z.string() })
export type CheckResult = z.output<typeof CheckResult>

export const InspectedContainer = z.object({
  Id,
  /** The image's id. */
  Image: z.string(),
  Name: z.string().default(''),
  Created: z.string().default(''),
  /** Only overlay2 has an `UpperDir`, the directory with the files that the container wrote. */
  GraphDriver: z.object({ Data: z.object({ UpperDir: z.string().optional() }).nullish() }).nullish(),
  Mounts: z
    .array(
      z.object({
        Name: z.string().default(''),
        Source: z.string().default(''),
        Destination: z.string(),
        RW: z.boolean(),
      }),
    )
    .nullish()
    .transform(all => all ?? []),
  State: z.object({
    /** If the container has never been started, this timestamp is in the year 1. */
    StartedAt: z.string().default(''),
    Running: z.boolean(),
    Paused: z.boolean().optional(),
    Pid: z.int(),
    ExitCode: z.int(),
    OOMKilled: z.boolean(),
    Health: z.object({ Log: z.array(CheckResult).nullish() }).nullish(),
  }),
  Config: Config.extend({
    /** The image's name. */
    Image: z.string().optional(),
    Cmd: z.array(z.string()).nullish(),
    Entrypoint: z.union([z.string(), z.array(z.string())]).nullish(),
    WorkingDir: z.string().optional(),
  }),
  HostConfig: z.object({
    Binds: z.array(z.string()).nullish(),
    Mounts: z.array(z.object({ Source: z.string().optional() })).nullish(),
    NetworkMode: z.string(),
    PublishAllPorts: z.boolean(),
    PortBindings: z
      .record(z.string(), z.array(z.object({ HostIp: z.string().optional() })).nullish())
      .nullish(),
  }),
  NetworkSettings,
})
export type InspectedContainer = z.output<typeof InspectedContainer>

export const InspectedVolume = z.object({
  Name: z.string(),
  Driver: z.string(),
  Mountpoint: z.string(),
  CreatedAt: z.string().default(''),
  Options: AnyMap,
})

/** A Docker Swarm service. */
export const ListedService = z.object({
  Spec: z.object({
    Name: z.string(),
    Labels: Config.shape.Labels,
    TaskTemplate: z
      .object({ ContainerSpec: z.object({ Labels: Config.shape.Labels }).nullish() })
      .nullish(),
  }),
})

export const InspectedExec = z.object({ ExitCode: z.int().nullable() })

export const DockerEvent = z.object({
  Action: z.string(),
  Actor: z.object({ ID: z.string() }),
  /** Seconds since 1970. */
  time: z.number(),
})
