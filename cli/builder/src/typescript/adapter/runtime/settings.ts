// What the build knows only after bundling. It appends this function to the bundle.

export interface Settings {
  /** The names of the variables that the deployment sets. */
  variables: string[];
  /** Where the entry starts: the absolute path of its package. */
  directory: string;
}

declare function eustonSettings(): Settings;

/** Each mode has further members. */
export const settings: Settings = eustonSettings();
