// What the build knows only after bundling. It appends this function to the bundle.

export interface Settings {
  /** The names of the variables that the deployment sets. */
  variables: string[];
  /** The files of the bundle. */
  sources: string[];
  /** A line for each line of the bundle, with `COLUMN,SOURCE,LINE` wherever the source line changes, separated by spaces. */
  lines: string;
}

declare function eustonSettings(): Settings;

export const settings: Settings = eustonSettings();
