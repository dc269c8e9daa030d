export enum Size {
  Small = "small",
}

export class Names {
  readonly own = "nest";
}
